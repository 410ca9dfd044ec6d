package files

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// carryExclusions lists in the record all files that were handed over to the hosts, so that a
// host keeps them even if it has missed or rejected the push that excluded them.
func (s *Store) carryExclusions(ctx context.Context, d *Draft) error {
	excluded, err := s.excludedFiles(ctx, d)
	if err != nil {
		return err
	}
	earlier, err := keptBy(ctx, s, d.snap.Pushes)
	if err != nil {
		return err
	}
	running, _ := d.snap.Pushes.Find(d.record.Replaces) // differs if no host has accepted the base
	var dropped []string
	d.record.Kept, dropped = plan.KeptPaths(slices.Concat(excluded, d.content.origin.Kept, earlier, running.Kept), d.content.index)
	if len(dropped) > 0 {
		d.Notes = append(d.Notes, "warning: later pushes cannot remember this many excluded files, so keep passing --exclude for these until every host is up to date: "+plan.ListNames(dropped))
	}
	return nil
}

// excludedFiles returns the files that the draft excludes from the current push, and from those that hosts
// still run. At the paths of an undone push, the hosts must get their own files back instead.
func (s *Store) excludedFiles(ctx context.Context, d *Draft) (names []string, _ error) {
	if len(d.content.excludes) == 0 {
		return nil, nil
	}
	base, _ := d.snap.Pushes.Current()
	undone := d.snap.Pushes.Undone(base)
	for _, p := range d.snap.Pushes {
		live := slices.ContainsFunc(d.snap.Hosts, func(h plan.Host) bool { return h.Live == p.ID })
		if p.ID != base.ID && (!live || undone.Cover(p.TimeMs)) {
			continue
		}
		index, err := s.fetchIndex(ctx, make(plan.Chunks), p)
		if errors.Is(err, errMissingChunk) {
			d.Notes = append(d.Notes, "warning: the files of push "+p.ID+" are unknown, so keep passing --exclude until every host is up to date")
		} else if err != nil {
			return nil, fmt.Errorf("read push %s: %w", p.ID, err)
		}
		for _, f := range index.Files {
			if d.content.excludes.Match(f.Path) {
				names = append(names, f.Path)
			}
		}
	}
	return names, nil
}

// noteExcluded explains what happens to the files of the current push that the draft excludes.
// They count as changes only if a host removes them.
func (d *Draft) noteExcluded() {
	var names []string
	var others []plan.Change
	for _, c := range d.Changes {
		if d.record.Leaves(c.Path) {
			names = append(names, c.Path)
		} else {
			others = append(others, c)
		}
	}
	if len(names) == 0 {
		return
	}
	d.Notes = append(d.Notes, "hosts with --copy keep these excluded files as their own: "+plan.ListNames(names))
	if linked := d.linkedHosts(); len(linked) > 0 {
		d.Notes = append(d.Notes, "warning: these hosts remove the excluded files, because without --copy they only have links into the current push: "+plan.ListNames(linked))
	} else {
		d.Changes = others
	}
}

// noteReclaimed warns about the files that the draft takes back from the hosts.
func (d *Draft) noteReclaimed() {
	base, _ := d.snap.Pushes.Current()
	var names []string
	for _, c := range d.Changes {
		if c.Old == nil && base.Leaves(c.Path) {
			names = append(names, c.Path)
		}
	}
	if len(names) > 0 && len(d.linkedHosts()) < len(d.snap.Hosts) {
		d.Notes = append(d.Notes, "warning: these files were excluded, and now replace any version that a host with --copy has; it saves that in its state directory: "+plan.ListNames(names))
	}
}

// keptUpTo returns p.Kept, and the files that the pushes between the live one and p have handed over to the
// hosts. index is that of p.
func (s *syncer) keptUpTo(ctx context.Context, p plan.Push, index plan.Index) ([]string, error) {
	kept, err := keptBy(ctx, s.conn.Store, s.missed(p))
	return append(notIn(kept, index), p.Kept...), err
}

// forgetEdits keeps the edits that sync has undone from returning, unless an exclusion is still to be applied.
func (s *syncer) forgetEdits() error {
	current, _ := s.history.Current()
	pending := current.ID != s.dir.State().Live.ID
	return s.dir.ForgetEdits(func(name string) bool { return pending && current.Leaves(name) })
}

// missedPrunedPush reports whether a push between the live one and p is gone. If version 0.5 has pushed since, nothing
// says which files it has excluded.
func (s *syncer) missedPrunedPush(p plan.Push) bool {
	live := s.dir.State().Live
	for live.ID != "" && p.TimeMs > live.TimeMs && p.Base != live.ID && p.Base != "" {
		base, ok := s.history.Find(p.Base)
		if !ok || base.Compare(p) >= 0 {
			return !ok
		}
		p = base
	}
	return false
}

func (s *syncer) noteRemoval(name, savedAs string) {
	s.Logger.Warn("saved a file that the push removes, because a pruned push that this host has missed may have excluded it; delete the copy if the file is not needed", "file", name, "saved_as", savedAs)
}

// keptBy returns the files that some of the pushes, newest first, have handed over to the hosts, and that no later
// one contains. The newest record lacks those if its pusher runs version 0.5, or has not seen the others.
func keptBy(ctx context.Context, s *Store, pushes []plan.Push) (kept []string, _ error) {
	for _, p := range slices.Backward(pushes) {
		if p.State != plan.Complete {
			continue
		}
		kept = slices.DeleteFunc(kept, func(name string) bool { return slices.Contains(p.Kept, name) })
		if len(kept) > 0 {
			chunks := make(plan.Chunks)
			if err := s.fetch(ctx, chunks, p.Index); err != nil && !errors.Is(err, errMissingChunk) {
				return nil, err
			}
			// Without the index, keeping a file is the safe choice.
			if index, err := plan.DecodeIndex(chunks.Join(p.Index)); err == nil {
				kept = notIn(kept, index)
			}
		}
		kept = slices.Concat(p.Kept, kept)
	}
	return kept, nil
}

// notIn returns the distinct paths that index lacks.
func notIn(paths []string, index plan.Index) []string {
	fitting, rest := plan.KeptPaths(paths, index)
	return append(fitting, rest...) // unlike a record, this list has no limit
}
