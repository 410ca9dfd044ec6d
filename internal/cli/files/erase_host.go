package files

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// omissions returns the exclusions of a push, and the unfinished erasures up to that push.
func (s *syncer) omissions(p plan.Push) livedir.Omissions {
	o := livedir.Omissions{ID: p.ID, TimeMs: p.TimeMs, Excluded: p.Excludes, Kept: p.Kept, OnErasedOriginal: s.noteErasedOriginal}
	for _, e := range s.erasures {
		if e.TimeMs <= p.TimeMs && !s.dir.HasErased(e.Name()) {
			o.Erased = append(o.Erased, e.Path)
		}
	}
	return o
}

func (s *syncer) noteErasedOriginal(name string) {
	s.Logger.Warn("the erasure spares the version of a file that this host had before sync adopted it", "file", name)
	if !slices.Contains(s.spared, name) {
		s.spared = append(s.spared, name)
	}
}

// refreshErasures sets s.erasures. s.history must be current.
func (s *syncer) refreshErasures() (err error) {
	var stored []plan.Erasure
	if s.conn != nil {
		stored, err = s.conn.decodeErasures(s.conn.erasures.Range(""))
	}
	s.erasures = s.history.Erasures(stored)
	return err
}

// eraseSaved deletes the saved copies of the paths that "files erase" has removed.
func (s *syncer) eraseSaved(ctx context.Context) {
	var err error
	for _, e := range s.erasures {
		if !s.dir.HasErased(e.Name()) {
			err = errors.Join(err, s.advanceErasure(ctx, e))
		}
	}
	s.note("erase saved files", err)
}

// advanceErasure deletes the saved copies of a path, except for those of the pushes that follow the
// erasure. The erasure is finished once no tree from before it remains.
func (s *syncer) advanceErasure(ctx context.Context, e plan.Erasure) (err error) {
	state := s.dir.State()
	finished := state.Live.State == plan.Complete && state.Live.TimeMs >= e.TimeMs && !state.Switching
	if finished && s.Disk.Copy { // the erasure may have arrived after the switch to a newer push
		s.dir.SetOmissions(s.omissions(state.Live))
		err = s.restoreAndReload(ctx)
		s.dir.SetOmissions(livedir.Omissions{}) // later repairs must spare what the host puts at the path
	}
	err = errors.Join(err, s.dir.Erase(e.Path, func(id string) bool {
		p, known := s.history.Find(id)
		mayReturn := !finished && s.dir.HasPendingEdit(id)
		return known && p.TimeMs > e.TimeMs || mayReturn
	}))
	if err != nil || !finished {
		return err
	}
	return s.dir.MarkErased(e.Name())
}
