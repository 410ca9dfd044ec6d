package files

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// origin returns the earlier push whose files the draft has, if there is one.
func (d *Draft) origin() (plan.Push, bool) {
	if d.content.origin.ID != "" {
		return d.content.origin, true
	}
	return d.snap.Pushes.LastWith(d.record.Contents())
}

// carryRollbacks records which pushes are undone, so that a host gets its own files back even
// if it has missed the rollback, and that record is pruned.
func (d *Draft) carryRollbacks() {
	parent, _ := d.snap.Pushes.Current()
	if origin, ok := d.origin(); ok && origin.ID != parent.ID {
		parent, d.record.RestoresMs = origin, origin.TimeMs
	}
	d.record.Undone = d.snap.Pushes.Undone(parent)
}

// pushedMeanwhile returns livedir.Omissions.Pushed for p.
func (s *syncer) pushedMeanwhile(ctx context.Context, p plan.Push, undone plan.Spans) (map[string]int64, error) {
	missedRollback := slices.ContainsFunc(undone, func(span plan.Span) bool { return span.BeforeMs > s.dir.State().Live.TimeMs })
	if !s.Disk.Copy || !missedRollback {
		return nil, nil
	}
	pushed := make(map[string]int64)
	for _, q := range s.missed(p) {
		if q.State != plan.Complete || undone.Cover(q.TimeMs) {
			continue
		}
		index, err := s.conn.fetchIndex(ctx, make(plan.Chunks), q)
		if err != nil && !errors.Is(err, errMissingChunk) { // without the index, restoring the host's files is the safe choice
			return nil, err
		}
		for _, f := range index.Files {
			pushed[f.Path] = q.TimeMs
		}
	}
	return pushed, nil
}
