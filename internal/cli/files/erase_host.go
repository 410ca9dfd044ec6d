package files

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// erasureName identifies the erasure of a push. The ID cannot, because a later erasure may change it.
func erasureName(p plan.Push) string {
	return fmt.Sprintf("%d-%.12s", p.TimeMs, plan.Sum([]byte(p.Erased)))
}

// omissions returns the exclusions of a push, and the unfinished erasures up to that push.
func (s *syncer) omissions(p plan.Push) livedir.Omissions {
	o := livedir.Omissions{ID: p.ID, Excluded: p.Excludes, Kept: p.Kept, TimeMs: p.TimeMs, FirstMs: s.history.FirstMs(p)}
	for _, q := range s.history {
		if q.Erased != "" && q.Compare(p) <= 0 && !s.dir.HasErased(erasureName(q)) {
			o.Erased = append(o.Erased, q.Erased)
		}
	}
	return o
}

// eraseSaved deletes the saved copies of the paths that "files erase" has removed.
func (s *syncer) eraseSaved(ctx context.Context) {
	var err error
	for i, p := range s.history {
		if p.Erased != "" && !s.dir.HasErased(erasureName(p)) {
			err = errors.Join(err, s.advanceErasure(ctx, p, s.history[:i]))
		}
	}
	s.note("erase saved files", err)
}

// advanceErasure deletes the saved copies of p.Erased, except for those of the newer pushes. The
// erasure is finished once no tree from before it remains.
func (s *syncer) advanceErasure(ctx context.Context, p plan.Push, newer plan.History) (err error) {
	state := s.dir.State()
	finished := state.Live.State == plan.Complete && state.Live.Compare(p) >= 0 && !state.Switching
	if finished && s.Disk.Copy { // the record of p may have arrived after the switch to a newer push
		s.dir.SetOmissions(s.omissions(state.Live))
		err = s.restoreAndReload(ctx)
		s.dir.SetOmissions(livedir.Omissions{}) // later repairs must spare what the host puts at the path
	}
	err = errors.Join(err, s.dir.Erase(p.Erased, func(id string) bool {
		_, spared := newer.Find(id)
		return spared
	}))
	if err != nil || !finished {
		return err
	}
	return s.dir.MarkErased(erasureName(p))
}
