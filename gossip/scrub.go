package gossip

import (
	"iter"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

const (
	scrubCells = 2048                         // cells verified per step
	scrubPause = int64(50 * time.Millisecond) // pause between steps
)

// scrub holds the state of the background check that verifies the Merkle trees against
// the replica's cells and clock. Each step takes a fraction of a millisecond, and a
// pass over a million cells takes 25 s.
type scrub struct {
	at            int64 // when the next step is due; 0 until the first Tick schedules the scrub
	run           *reconcile.Scrub
	countMismatch bool // the tree and the replica had different numbers of cells when the pass started
}

// tickScrub runs the next step of the background check of the Merkle trees, if it is
// due.
func (r *Replicator) tickScrub() {
	every := int64(r.cfg.Limits.ScrubEvery)
	switch {
	case r.scrub.at == 0: // stagger the keyspaces' first verification passes
		r.scrub.at = r.nowNs + every/2 + int64(r.cfg.Seed%uint64(every/2+1))
		return
	case r.nowNs < r.scrub.at:
		return
	case r.scrub.run == nil:
		r.scrub.countMismatch = r.data.Len() != r.replica.Cells().Len()+len(r.causal.buffered.index)
		r.scrub.run = r.data.Scrub()
	}
	// The check runs on a snapshot of the Merkle tree, so a cell may have been deleted
	// in the meantime. A cell is an error only if it is still in the current tree but
	// not in the replica.
	if !r.scrub.run.Step(scrubCells, func(c *crdt.Cell) bool { return r.holds(c) || !r.data.Has(c) }) {
		r.scrub.at = r.nowNs + scrubPause
		return
	}
	wrong := r.scrub.run.Wrong()
	if r.scrub.countMismatch {
		wrong++
	}
	if r.clock.root(r.replica.Clock()) != reconcile.ClockRoot(r.cfg.Seed, r.replica.Clock()) {
		wrong++
	}
	r.stats.Scrubs++
	r.scrub = scrub{at: r.nowNs + every}
	if wrong > 0 {
		r.stats.ScrubDifferences += int64(wrong)
		r.repair()
	}
}

// holds reports whether c is live in the replica or buffered for causal order.
func (r *Replicator) holds(c *crdt.Cell) bool {
	if cells, ok := r.replica.Cells().(interface{ Has(crdt.Dot) bool }); ok { // unlike ByDot, Has never copies the cell
		return cells.Has(c.Dot) || r.causal.buffered.has(c.Dot)
	}
	return r.replica.Cells().ByDot(c.Dot) != nil || r.causal.buffered.has(c.Dot)
}

// cells returns an iterator over the live cells. It reads them from the replica if its
// cell store can list them, and from the Merkle tree otherwise.
func (r *Replicator) cells() iter.Seq[*crdt.Cell] {
	if all, ok := r.replica.Cells().(interface{ All() iter.Seq[*crdt.Cell] }); ok {
		return all.All()
	}
	return r.data.Snapshot().All
}

// rebuild recreates the Merkle trees from the replica's cells and clock, and aborts the
// anti-entropy rounds that use the old trees. It is needed only after a bug or memory
// corruption, and takes about half a second per million cells.
func (r *Replicator) rebuild() {
	data := reconcile.NewTrie(r.cfg.Seed)
	for c := range r.cells() {
		if r.replica.Cells().ByDot(c.Dot) != nil {
			data.Insert(c)
		}
	}
	for _, c := range r.causal.buffered.cells {
		if c != nil {
			data.Insert(c)
		}
	}
	r.data = data
	wrote := r.clock.recentWriters
	r.clock = newClockSum(r.cfg.Seed, r.replica.Clock())
	r.clock.recentWriters = wrote
	for _, l := range r.sortedLinks {
		r.abortRound(l)
		l.summaries.Send()
	}
}
