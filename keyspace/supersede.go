package keyspace

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/provenance"
	"github.com/meshkv/meshkv/internal/reversal"
)

// NeedsProvenance reports whether the replica lacks the provenance of a backup with the given outline. It does
// not if it has a cell from one of the backup's writers, because it then shares their history.
func (u Undo) NeedsProvenance(outline *provenance.Summary) bool {
	k := u.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if u.hasCellsOf(outline) {
		return false
	}
	clock := k.rep.Replica().Clock()
	return !clock.ContainsAll(outline.Seen) || clock.Horizon() < outline.Horizon
}

// HasCellsOf reports whether the replica has a cell from one of the writers of a backup with the given outline.
func (u Undo) HasCellsOf(outline *provenance.Summary) bool {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.hasCellsOf(outline)
}

func (u Undo) hasCellsOf(outline *provenance.Summary) bool {
	return slices.ContainsFunc(outline.Seen, func(sp crdt.Span) bool { return u.k.index.HasCells(sp.Inc) })
}

// Supersede durably applies a result of provenance.Pages. Peers then delete their cells with those dots, so
// the replica must have all keys of the backup. checkpoints says whether all members read the checkpoints of counters.
func (u Undo) Supersede(ctx context.Context, page *provenance.Records, checkpoints bool) error {
	k := u.k
	if err := k.awaitWritable(ctx, ""); err != nil {
		return err
	}
	now := k.env.now()
	return k.writeBatch(ctx, now, len(page.Counters), concern{durable: k.env.Writer != nil}, nil, func(h crdt.HLC) error {
		for _, c := range page.Counters {
			if err := u.discount(now, h, c, checkpoints); err != nil {
				return err
			}
		}
		return gossip.Superseded{Dots: page.Summary.Seen, Horizon: page.Summary.Horizon}.AddTo(k.rep, now)
	})
}

// discount raises the baseline of a restored counter, so that a running total that returns counts only
// with the adds that the backup had not seen. The caller must hold k.mu.
func (u Undo) discount(now time.Time, h crdt.HLC, saved provenance.Counter, checkpoints bool) error {
	k := u.k
	if shown := k.shownCell(saved.Key); shown == nil || shown.Kind != crdt.KindCounter {
		return nil // it has expired, or a client has deleted it
	}
	cells := k.index.ByKey(saved.Key)
	parts := crdt.ResolveCells(cells).CounterParts(slices.Values(cells), k.lifetimes.visible)
	repair, ok := parts.Repair(reversal.Goal{
		Value: parts.Sum().Net(), AsOf: reversal.Age{math.MaxUint64, math.MaxUint64}, Removed: reversal.Removed{Deleted: saved.Adds},
	})
	if !ok || len(repair.Baseline) == 0 {
		return nil // the value has overflowed, or this is a repetition
	}
	// Without a checkpoint, a plain value that was the base of increments would count again.
	if !checkpoints || len(parts.Checkpoints) > 0 {
		repair.Checkpoint, repair.Reverted = nil, nil
	}
	_, _, err := k.rep.Update(now, h, k.lifetimes.visible, func(d *crdt.Draft) error {
		d.SetTime(now.UnixMilli())
		return d.RepairCounter(saved.Key, repair, false)
	})
	return err
}
