package removed

import (
	"cmp"
	"context"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// DropEventual implements replicas.RemovalHandler. The replica stays in the store until its files are on
// disk, so after a crash it is saved again.
//
// A keeper saves a copy and all cells. Any other replica saves only what the removal had not seen.
func (k *Keeper) DropEventual(id holdings.ID, ks *keyspace.Keyspace) (awaitDrop func(context.Context) error) {
	g := system.Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}
	if !k.keeps(g, ks) {
		return ks.Drop()
	}
	replica := ks.Undo()
	log := replica.Log()
	contents, drop := replica.DropLater(k.cfg.Now())
	cells, clock := replica.DroppedCells(k.cfg.Now())
	seen := k.cfg.Registry.Seen(g)
	isKeeper := k.isSenior(id.Name) || k.removedHere(g)
	copyFile, cellsFile := file{g, original.Copy}, file{g, original.CellsName(clock, isKeeper)}
	savesCopy := isKeeper && k.store.begin(copyFile)
	savesCells := (isKeeper || k.hasLateWrites(replica, clock, seen)) && k.store.begin(cellsFile)
	omitted := crdt.NewClock()
	if !isKeeper && seen != nil {
		omitted = seen
	}
	k.busy.Add(1)
	return func(ctx context.Context) error {
		defer k.busy.Add(-1)
		at := position{writes: writesOf(clock, seen), erased: k.lastErasure(g, replica)}
		if savesCopy {
			k.saveBackup(copyFile, at, backup.Keyspace{}, func(w *backup.Writer) error { return writeEventual(w, contents) })
		}
		if savesCells {
			k.save(cellsFile, at, func(w io.Writer) error { return original.WriteCells(w, clock, cells.Next, omitted) })
		}
		if rm := k.cfg.Registry.Removal(g); log != nil && rm != nil && at.writes >= rm.Writes {
			k.cfg.History.EndEventual(rm, log, k.droppedCells(replica))
		}
		return dropSaved(ctx, drop)
	}
}

// keeps reports whether the removed keyspace g, of which ks was the replica, can be restored.
func (k *Keeper) keeps(g system.Generation, ks *keyspace.Keyspace) bool {
	return ks.Settings().HistoryRetention() != 0 && !system.IsReadOnly(g.Name) && k.destroyer(g) == nil
}

// DropMoved implements replicas.RemovalHandler. Only values move to the next generation, so a restore needs
// this replica's late writes for their deletes. After a crash, DropEventual gets the replica instead.
func (k *Keeper) DropMoved(id holdings.ID, ks *keyspace.Keyspace, drop func(context.Context) error) (awaitDrop func(context.Context) error) {
	g := system.Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}
	replica, seen := ks.Undo(), k.cfg.Registry.Seen(g)
	cells, clock := replica.DroppedCells(k.cfg.Now())
	f := file{g, original.CellsName(clock, false)}
	if !k.keeps(g, ks) || !k.hasLateWrites(replica, clock, seen) || !k.store.begin(f) {
		return drop
	}
	k.busy.Add(1)
	return func(ctx context.Context) error {
		defer k.busy.Add(-1)
		at := position{writes: writesOf(clock, seen), erased: k.lastErasure(g, replica)}
		k.save(f, at, func(w io.Writer) error {
			return original.WriteCells(w, clock, cells.Next, cmp.Or(seen, crdt.NewClock()))
		})
		return dropSaved(ctx, drop)
	}
}

// dropSaved calls drop with a timeout of its own, because saving may have used up that of ctx.
func dropSaved(ctx context.Context, drop func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	return drop(ctx)
}

// droppedCells yields copies of the cells of a closed replica.
func (k *Keeper) droppedCells(replica keyspace.Undo) iter.Seq[*crdt.Cell] {
	return func(yield func(*crdt.Cell) bool) {
		scan, _ := replica.DroppedCells(k.cfg.Now())
		for cells := scan.Next(); len(cells) > 0; cells = scan.Next() {
			for _, c := range cells {
				if !yield(new(*c)) {
					return
				}
			}
		}
	}
}

// hasLateWrites reports whether a replica has writes that are not in seen. If seen is nil, every write
// of this node may be late.
func (k *Keeper) hasLateWrites(replica keyspace.Undo, clock, seen *crdt.Clock) bool {
	writes := original.Writes(clock)
	if seen != nil {
		return !seen.ContainsAll(writes)
	}
	return slices.ContainsFunc(writes, func(s crdt.Span) bool { return replica.Writer(s.Inc) == k.cfg.Name })
}

// writesOf returns position.writes for a replica. If the replica lacks writes that the removal had seen,
// its own late writes do not count, because they would make its copy look current.
func writesOf(clock, seen *crdt.Clock) uint64 {
	writes := original.Writes(clock).Len()
	if seen == nil {
		return uint64(writes)
	}
	wanted := original.Writes(seen)
	if missing := clock.Missing(wanted).Len(); missing > 0 {
		return uint64(wanted.Len() - missing)
	}
	return uint64(max(writes, wanted.Len()))
}

// lastErasure returns position.erased for a closed replica of g.
func (k *Keeper) lastErasure(g system.Generation, replica keyspace.Undo) (at int64) {
	for _, e := range k.cfg.Registry.Erasures() {
		if e.Generation != g || len(e.Seen) == 0 {
			continue
		}
		if replica.Lacks(crdt.Dots(e.Seen), false) {
			break
		}
		at = e.At.UnixNano()
	}
	return at
}

// isSenior reports whether fewer than keepers live replicas that can save a copy are senior to this one.
func (k *Keeper) isSenior(name string) bool {
	senior := 0
	for _, m := range k.cfg.Directory.Holders(name) {
		if canKeep(m) && compareSeniority(m.Record.Seniority, m.Name, k.cfg.Seniority, k.cfg.Name) < 0 {
			senior++
		}
	}
	return senior < keepers
}

func canKeep(m *peers.Member) bool {
	return m.Alive() && m.Level >= protocol.Erasures && m.Record != nil
}

// compareSeniority orders nodes from the most senior. Nodes without a disk, whose seniority is 0, are last.
func compareSeniority(a int64, nameA string, b int64, nameB string) int {
	return cmp.Or(cmp.Compare(uint64(a-1), uint64(b-1)), strings.Compare(nameA, nameB))
}

func (k *Keeper) removedHere(g system.Generation) bool {
	r := k.cfg.Registry.Removal(g)
	return r != nil && r.Node == k.cfg.Name
}
