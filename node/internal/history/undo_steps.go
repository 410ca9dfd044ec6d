package history

import (
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A stepReader presents the changes of one key to the planner, and notes what the result says
// about them.
type stepReader struct {
	undoer  *undoer
	convert func([]*crdt.Cell) []*crdt.Cell // nil in an eventual keyspace
	stepNotes

	keepsSteps bool      // the key's Consul flags have changed
	keySteps   []keyStep // newest first; empty unless keepsSteps is set
}

type stepNotes struct {
	selected                   bool  // some change is selected
	afterRemoval               bool  // some change may be the restore of a removed keyspace
	undated                    bool  // a late delete without a time has removed a value; see stepReader.step
	indirect                   bool  // a selected change has arrived late or by anti-entropy, and so may hide values that were overwritten meanwhile
	startsForeign, endsForeign bool  // an undo that may have read another history has made the oldest selected change, and the newest
	selectedMs                 int64 // the time of the newest selected change
	atStart                    int   // see undo.Result, also for the other fields
	restores                   int
	restoredMs                 int64
}

func (r *stepReader) cells(cells []*crdt.Cell) []*crdt.Cell {
	if r.convert == nil {
		return cells
	}
	return r.convert(cells)
}

// step reports false for a change at exactly the time of a rollback.
func (r *stepReader) step(s *undolog.Step) (revert.Step, bool) {
	if s.AtMs < r.undoer.sinceMs {
		return revert.Step{}, false
	}
	step := revert.Step{
		AtMs: s.AtMs, Choice: r.undoer.choose(s), ByUndo: isUndo(s.Author.Client), Former: s.InPredecessor(),
		Removed: r.cells(s.Removed), Added: s.Added,
	}
	// The delete may have been part of the same mistake as the writes that have come with it. Reverting only
	// those would then lose the value.
	if r.undated && s.Reconciled() && step.Choice == revert.Selected {
		step.Choice = revert.Late
	}
	step.Matches = step.Choice == revert.Neutral && r.undoer.request.Only != undo.Delete // the restore may have added a late write, by anyone and from any time
	return step, true
}

// note is like step, but also takes notes. It must be called once for each change of the key.
func (r *stepReader) note(s *undolog.Step) (revert.Step, bool) {
	step, ok := r.step(s)
	if !ok {
		r.atStart++
		return step, false
	}
	name, restores := s.Author.SplitClient()
	r.undoer.noteClient(name)
	r.afterRemoval = r.afterRemoval || step.Choice == revert.Unknown && r.undoer.mayRestore(s)
	if r.keepsSteps {
		r.keySteps = append(r.keySteps, keyStep{writeOf(s), step.Choice, step.ByUndo})
	}
	r.undated = r.undated || step.Choice == revert.Late && s.Undated() && slices.ContainsFunc(s.Removed, isWholeValue)
	if step.Choice == revert.Selected {
		foreign := step.ByUndo && r.undoer.mayHaveReadMore(s)
		r.startsForeign, r.endsForeign = foreign, r.endsForeign || foreign && !r.selected
		r.selected = true
		r.selectedMs, r.indirect = max(r.selectedMs, s.AtMs), r.indirect || !s.Timely()
	}
	if step.Choice == revert.Selected && restores && !r.undoer.cancelsOut(s) {
		r.restores++
		r.restoredMs = max(r.restoredMs, s.AtMs)
	}
	return step, true
}

// lacksHistoryOfUndo reports whether the action may revert an earlier undo only because that has read a history which is
// out of reach now. This history then lacks the restored value, or even starts the key with the undo's write.
func (n *stepNotes) lacksHistoryOfUndo(action undo.Action) bool {
	return action != "" && n.endsForeign && (n.indirect || n.startsForeign && action == undo.Delete)
}

// isWholeValue reports whether c belongs to a value that is reverted as a whole.
func isWholeValue(c *crdt.Cell) bool {
	return c.Kind != crdt.KindSet && c.Kind != crdt.KindMap && c.Kind != crdt.KindExpiry
}

// origin returns the step that follows the oldest change of a rollback. A rollback wants the value at
// its time, even if that had expired before the first change.
func (r *stepReader) origin() (revert.Step, bool) {
	return revert.Step{AtMs: r.undoer.start.AtMs, Choice: revert.Selected}, r.undoer.request.Rollback
}

// steps yields the changes of t. It stops early if the key turns out to be large.
func (r *stepReader) steps(t *undolog.Timeline) iter.Seq[revert.Step] {
	return func(yield func(revert.Step) bool) {
		for s := range t.Writes() {
			if t.Large() {
				break
			}
			if step, ok := r.note(&s); ok && !yield(step) {
				return
			}
		}
		if step, ok := r.origin(); ok {
			yield(step)
		}
	}
}
