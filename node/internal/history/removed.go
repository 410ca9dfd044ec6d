package history

import (
	"fmt"
	"iter"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// The log of a removed keyspace ends with the removal of all its cells, and stays for as long as the
// keyspace can be restored. After a restore, it answers the reads of times before the removal, and an undo
// continues there; see undolog.Query.Predecessor.

// EndEventual ends l, the log of a replica that has had all the writes that the removal rm has seen.
func (k *Keeper) EndEventual(rm *client.RemovedKeyspace, l *undolog.Log, live iter.Seq[*crdt.Cell]) {
	// A time before the removal must also be before the record, even if this node's clock is behind.
	l.AppendRemoval(max(k.cfg.Now().UnixMilli(), rm.At.UnixMilli()), author.Author{Node: rm.Node}, live)
}

// EndStrong is like EndEventual, given the last state of a strong keyspace.
func (k *Keeper) EndStrong(rm *client.RemovedKeyspace, last *machine.View) {
	for _, l := range k.Logs(rm.Name) {
		if k.generationOf(idOf(l)) != system.GenerationOf(rm) {
			continue
		}
		if revision, err := l.LastRevision(); err != nil || revision != uint64(last.Status().Revision) {
			continue
		}
		k.EndEventual(rm, l, func(yield func(*crdt.Cell) bool) {
			for e := range last.All() {
				if !yield(cellOf(e)) {
					return
				}
			}
		})
	}
}

// generationOf is the inverse of StrongID, for any keyspace.
func (k *Keeper) generationOf(id holdings.ID) system.Generation {
	if !isStrong(id) {
		return system.Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}
	}
	e, _ := k.cfg.Strong.Entry(id.Name)
	return system.Generation{Name: id.Name, Mode: client.ModeStrong, Number: (id.Gen - strongGeneration(e.Cluster, 0)) % strongGenerations}
}

// isRestorable reports whether l is the log of a removed keyspace that may yet be read.
func (k *Keeper) isRestorable(l *undolog.Log) bool {
	g := k.generationOf(idOf(l))
	if k.cfg.Registry.Removal(g) == nil || !k.cfg.IsRemoved(g) {
		return false
	}
	reach, _ := l.RecentReach()
	return !slices.ContainsFunc(k.cfg.Registry.Erasures(), func(e *system.Erasure) bool {
		startedSince := e.Generation == g && !e.Removed && reach.Start.ToMs >= e.At.UnixMilli()
		return len(e.Key) == 0 && e.Reaches(g) && !startedSince
	})
}

// retainRemoved reports whether l is restorable. It then sets the period of l, which no replica does anymore.
func (k *Keeper) retainRemoved(l *undolog.Log) bool {
	id := idOf(l)
	rm := k.cfg.Registry.Removal(k.generationOf(id))
	if rm == nil || !k.isRestorable(l) {
		return false
	}
	retention := rm.Settings.HistoryRetention()
	if isStrong(id) && rm.Settings.History == "" {
		retention = k.strongRetention(id)
	}
	l.SetRetention(retention)
	return true
}

// MarkRestored records that the keyspace which now has the name of g continues that removed keyspace.
func (k *Keeper) MarkRestored(g system.Generation) error {
	rm := k.cfg.Registry.Removal(g)
	id, exists := k.StrongID(g.Name)
	if g.Mode != client.ModeStrong {
		life, ok := k.cfg.Replicas.Life(g.Name)
		id, exists = holdings.ID{Name: g.Name, Gen: life.Generation}, ok
	}
	if rm == nil || !exists {
		return fmt.Errorf("%w: keyspace %s is not the restore of a removed one", client.ErrNotFound, g.Name)
	}
	restore := system.Restore{Generation: g.Number}
	if k.cfg.Level() >= protocol.RestoreMarks {
		restore.EndMs = k.cfg.Now().UnixMilli()
	}
	return k.cfg.Registry.PutRestored(k.logName(id), restore, rm.Until.Sub(k.cfg.Now()))
}

// findRemoved sets r.restoredMs. It sets r.removed if r starts before a removal that its keyspace was restored from, and this
// node has the history of that time.
func (k *Keeper) findRemoved(r *reader) {
	rm, removed, restoredMs := k.predecessorOf(r.log, (*undolog.Log).Reach)
	r.restoredMs = restoredMs
	if removed == nil || r.start.AtMs >= rm.At.UnixMilli() {
		return
	}
	r.removed = removed
	r.removedGap = fmt.Sprintf("the keyspace was removed at %s, and this history cannot undo the changes before that; 'meshkv export %s --at TIME' reads an earlier state", display.Timestamp(rm.At), rm.Name)
	if reach, ok := r.log.Reach(); ok {
		sinceMs, joins := k.joinedSince(rm, reach, removed, restoredMs)
		r.continues = joins && r.start.AtMs >= sinceMs
		if joins {
			r.undoable = new(reachSince(removed, sinceMs))
		}
	}
}

// predecessorOf returns the removal that the keyspace of l was restored from, and the end of that restore. removed is
// nil unless this node has the history of the removed keyspace.
func (k *Keeper) predecessorOf(l *undolog.Log, reachOf func(*undolog.Log) (undolog.Reach, bool)) (rm *client.RemovedKeyspace, removed *undolog.Log, restoredMs int64) {
	restore, ok := k.cfg.Registry.Restored(l.Name())
	if !ok {
		return nil, nil, 0
	}
	g := k.generationOf(idOf(l))
	g.Number = restore.Generation
	rm = k.cfg.Registry.Removal(g)
	for _, l := range k.Logs(g.Name) {
		if k.generationOf(idOf(l)) != g || !k.isRestorable(l) {
			continue
		}
		if reach, _ := reachOf(l); reach.Removed {
			removed = l
		}
	}
	if rm == nil {
		removed = nil
	}
	return rm, removed, restore.EndMs
}

// joinedSince reports whether an undo can read both the log with the given reach and that of the removed
// keyspace, and returns the earliest time at which it may start.
func (k *Keeper) joinedSince(rm *client.RemovedKeyspace, reach undolog.Reach, removed *undolog.Log, restoredMs int64) (sinceMs int64, ok bool) {
	// The log of a strong keyspace is never whole if its name was reused.
	complete := reach.Whole || rm.Mode == client.ModeStrong && !reach.Trimmed && reach.Start.ToMs <= restoredMs+restoreSlackMs
	servesConsul := slices.ContainsFunc(k.cfg.Registry.Links(rm.Name), func(l system.Link) bool { return l.Copy == rm.Name && l.Prefix != "" })
	if !complete || restoredMs == 0 || servesConsul {
		return 0, false
	}
	// If the removed keyspace was restored too, an undo must not delete the keys that this has created.
	if earlier, restored := k.cfg.Registry.Restored(removed.Name()); restored {
		sinceMs = earlier.EndMs + restoreSlackMs
		return sinceMs, earlier.EndMs != 0 && sinceMs < rm.At.UnixMilli()
	}
	if followsRemoval(idOf(removed)) || rm.Mode == client.ModeStrong && rm.Generation > 1 {
		earlier, _ := removed.RecentReach() // predecessorOf has just read it
		return earlier.Start.ToMs, true
	}
	return 0, true
}

// reachSince returns the part of a removed keyspace's log that an undo can read, given the result of joinedSince.
func reachSince(removed *undolog.Log, sinceMs int64) undolog.Reach {
	r, _ := removed.RecentReach() // predecessorOf has just read it
	r.Whole = r.Whole && sinceMs == 0
	if sinceMs > r.Start.ToMs {
		r.Start, r.Evicted = undolog.Gap{ToMs: sinceMs, Reason: "an earlier restore had ended"}, false
		r.Gaps = slices.DeleteFunc(slices.Clone(r.Gaps), func(g undolog.Gap) bool { return g.ToMs <= sinceMs })
	}
	return r
}

// restoreSlackMs allows for the replication of a restore's last writes, and for clocks that differ.
const restoreSlackMs = 5000

// restoresKeyspace reports whether a change may be a write of the restore of the removed keyspace, and not
// of a later import.
func (r *reader) restoresKeyspace(by author.Author, madeBefore func(atMs int64) bool) bool {
	_, marked := by.SplitClient()
	return r.restoredMs != 0 && (marked || by.Node == "") && madeBefore(r.restoredMs+restoreSlackMs)
}

// enterRemoved makes r read the log of the removed keyspace.
func (r *reader) enterRemoved() {
	r.log, r.source, r.query.CatchingUp = r.removed, noCells{r.source}, false
}

// noCells is the source for a removed keyspace.
type noCells struct{ source }

func (noCells) Cells(string) []*crdt.Cell { return nil }

func (noCells) AppendCells(cells []*crdt.Cell, _, _ string) ([]*crdt.Cell, string) { return cells, "" }
