package storage

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Estimated memory overhead per item, in bytes, for measuring the backlog of
// uncommitted changes. A cell (one stored value) also counts the length of its key,
// path and value.
const (
	cellCost  = 64
	entryCost = 32
	dotCost   = 16
)

// An accumulator collects changes until the next write takes them. Appending is kept
// cheap: changes that cancel out are eliminated later, in build, by the writing
// goroutine.
type accumulator struct {
	number    uint64 // of the batch, counted from 1
	keyspaces map[string]*keyspaceChanges
	last      *keyspaceChanges // the most recently used entry of keyspaces, to save a map lookup
	bound     crdt.HLC
	bytes     int64
	coalesced int64 // bytes after the latest call of coalesce
	empty     bool
	written   chan struct{} // closed after the batch's write; nil unless a call of Flush waits for that
	batch     Batch
}

func newAccumulator() *accumulator {
	return &accumulator{keyspaces: make(map[string]*keyspaceChanges), empty: true}
}

// keyspace returns the accumulated changes of the named keyspace, creating the entry if
// needed.
func (a *accumulator) keyspace(name string) *keyspaceChanges {
	if a.last != nil && a.last.name == name {
		return a.last
	}
	g := a.keyspaces[name]
	if g == nil {
		g = &keyspaceChanges{name: name}
		a.keyspaces[name] = g
	}
	a.last = g
	return g
}

// build returns all accumulated changes as one batch, which shares memory with a.
func (a *accumulator) build() Batch {
	a.batch.HLCBound = a.bound
	a.batch.Keyspaces = a.batch.Keyspaces[:0]
	for _, g := range a.keyspaces {
		if kb, ok := g.build(); ok {
			a.batch.Keyspaces = append(a.batch.Keyspaces, kb)
		}
	}
	return a.batch
}

// coalesce eliminates the changes that cancel out, and returns by how many bytes that has shrunk a.
func (a *accumulator) coalesce() (freed int64) {
	before := a.bytes
	a.bytes = 0
	for _, g := range a.keyspaces {
		g.cancel()
		a.bytes += g.size()
	}
	a.coalesced = a.bytes
	return before - a.bytes
}

// reset empties a for the next batch. It reuses its buffers unless they have grown
// unusually large.
func (a *accumulator) reset() {
	clear(a.batch.Keyspaces)
	for name, g := range a.keyspaces {
		if g.empty() || cap(g.added) > maxRetainedChanges || cap(g.removed) > maxRetainedChanges || len(g.clockAt) > maxRetainedChanges {
			delete(a.keyspaces, name)
			continue
		}
		g.reset()
	}
	a.last, a.bound, a.bytes, a.coalesced, a.empty = nil, 0, 0, 0, true
}

// maxRetainedChanges is the largest per-keyspace buffer, in changes, that reset
// retains. It suffices for 100,000 changes per second at ten commits per second.
const maxRetainedChanges = 1 << 14

// keyspaceChanges holds the accumulated changes of one keyspace.
type keyspaceChanges struct {
	name     string
	dropped  bool // the keyspace was dropped; the fields below hold only later changes
	added    []*crdt.Cell
	removed  []crdt.Dot
	clock    []ClockEntry
	clockAt  map[crdt.Inc]int // index in the clock field of each writer's entry; nil while that slice is short enough to search
	copiedIn []uint64         // for each entry of the clock field, the value of the round field when the entry was last copied
	round    uint64           // incremented by each call of add
	pending  map[crdt.Dot]bool
	// canceled is scratch space for the cancel method. It is keyed by the IDs (dots) of
	// removed values. The map value is true if the same value was also added in this
	// batch.
	canceled    map[crdt.Dot]bool
	pendingAdd  []crdt.Dot
	pendingDrop []crdt.Dot
}

func (g *keyspaceChanges) empty() bool {
	return !g.dropped && len(g.added)+len(g.removed)+len(g.clock)+len(g.pending) == 0
}

// drop discards the accumulated changes and marks the keyspace as dropped.
func (g *keyspaceChanges) drop() {
	g.reset()
	g.dropped = true
}

// add accumulates ch and returns the change in backlog bytes. The result can be
// negative if a clock entry is replaced by a smaller one.
func (g *keyspaceChanges) add(ch *crdt.Changes, clock *crdt.Clock) int64 {
	var bytes int64
	g.round++
	for _, c := range ch.Added {
		g.added = append(g.added, c)
		bytes += cellSize(c)
	}
	for _, c := range ch.Removed {
		g.removed = append(g.removed, c.Dot)
		bytes += dotCost
	}
	for _, inc := range ch.Clock {
		bytes += g.copyClockEntry(inc, clock)
	}
	if len(ch.PendingAdded)+len(ch.PendingDiscarded) > 0 {
		bytes += g.addPending(ch)
	}
	return bytes
}

// size returns the backlog bytes of the accumulated changes.
func (g *keyspaceChanges) size() int64 {
	bytes := int64(len(g.removed)+len(g.pending)) * dotCost
	for _, c := range g.added {
		bytes += cellSize(c)
	}
	for _, e := range g.clock {
		bytes += entrySize(e.Entry)
	}
	return bytes
}

func cellSize(c *crdt.Cell) int64 { return int64(len(c.Key)+len(c.Path)+len(c.Value)) + cellCost }

// shortClock is the number of clock entries up to which linear search is used instead
// of a map.
const shortClock = 8

// copyClockEntry copies the vector clock entry of the writer inc, and returns the
// change in backlog bytes. It copies the entry at most once per call of add, even if
// the changes list inc repeatedly. It overwrites a copy from an earlier call, because
// only the latest value needs to be written.
func (g *keyspaceChanges) copyClockEntry(inc crdt.Inc, clock *crdt.Clock) int64 {
	i := g.clockIndex(inc)
	if i < 0 {
		e := ClockEntry{inc, clock.Entry(inc)}
		g.appendEntry(e)
		return entrySize(e.Entry)
	}
	if g.copiedIn[i] == g.round {
		return 0
	}
	g.copiedIn[i] = g.round
	old := entrySize(g.clock[i].Entry)
	g.clock[i].Entry = clock.Entry(inc)
	return entrySize(g.clock[i].Entry) - old
}

func entrySize(e crdt.Entry) int64 { return entryCost + int64(len(e.Islands))*dotCost }

// clockIndex returns the index of inc's entry in g.clock, or -1.
func (g *keyspaceChanges) clockIndex(inc crdt.Inc) int {
	if g.clockAt != nil {
		if i, ok := g.clockAt[inc]; ok {
			return i
		}
		return -1
	}
	for i := len(g.clock) - 1; i >= 0; i-- {
		if g.clock[i].Inc == inc {
			return i
		}
	}
	return -1
}

func (g *keyspaceChanges) appendEntry(e ClockEntry) {
	g.clock, g.copiedIn = append(g.clock, e), append(g.copiedIn, g.round)
	switch {
	case g.clockAt != nil:
		g.clockAt[e.Inc] = len(g.clock) - 1
	case len(g.clock) > shortClock:
		g.clockAt = make(map[crdt.Inc]int, 4*shortClock)
		for i, have := range g.clock {
			g.clockAt[have.Inc] = i
		}
	}
}

// addPending records ch's changes to the pending removals, which are deletions that
// arrived before the value that they delete.
//
// If ch both adds and discards a pending removal, the addition must have come first, so
// addPending applies additions first. (Once a replica has discarded a pending removal,
// its vector clock covers the deleted write, and the removal is never added again.)
func (g *keyspaceChanges) addPending(ch *crdt.Changes) int64 {
	if g.pending == nil {
		g.pending = make(map[crdt.Dot]bool)
	}
	for _, d := range ch.PendingAdded {
		g.pending[d] = true
	}
	for _, d := range ch.PendingDiscarded {
		if g.pending[d] { // the store has never had it
			delete(g.pending, d)
		} else {
			g.pending[d] = false
		}
	}
	return int64(len(ch.PendingAdded)+len(ch.PendingDiscarded)) * dotCost
}

// build returns the net change, or false if nothing was accumulated. A value that was
// both added and removed appears in neither Put nor Drop.
func (g *keyspaceChanges) build() (KeyspaceBatch, bool) {
	if g.empty() {
		return KeyspaceBatch{}, false
	}
	g.cancel()
	g.pendingAdd, g.pendingDrop = g.pendingAdd[:0], g.pendingDrop[:0]
	for d, add := range g.pending {
		if add {
			g.pendingAdd = append(g.pendingAdd, d)
		} else {
			g.pendingDrop = append(g.pendingDrop, d)
		}
	}
	return KeyspaceBatch{
		Name: g.name, Reset: g.dropped, Put: g.added, Drop: g.removed, Clock: g.clock, PendingAdd: g.pendingAdd, PendingDrop: g.pendingDrop,
	}, true
}

// cancel eliminates values (cells) that were both added and removed in this batch. A
// replica adds each value at most once, so the removal must have come second.
//
// Most removed values were written before this batch. cancel skips those without a map
// lookup, because their sequence number is below that of every added value.
func (g *keyspaceChanges) cancel() {
	if len(g.added) == 0 || len(g.removed) == 0 {
		return
	}
	low := lowestSeqs(g.added)
	for _, d := range g.removed {
		if seq, ok := low.of(d.Inc); ok && d.Seq >= seq {
			if g.canceled == nil {
				g.canceled = make(map[crdt.Dot]bool)
			}
			g.canceled[d] = false
		}
	}
	if len(g.canceled) == 0 {
		return
	}
	g.added = slices.DeleteFunc(g.added, func(c *crdt.Cell) bool {
		_, canceled := g.canceled[c.Dot]
		if canceled {
			g.canceled[c.Dot] = true // added and removed in this batch
		}
		return canceled
	})
	g.removed = slices.DeleteFunc(g.removed, func(d crdt.Dot) bool { return g.canceled[d] })
	clear(g.canceled)
}

// A seqByInc maps writer IDs (incarnations) to sequence numbers. The first entry is
// stored inline, because there is usually only one.
type seqByInc struct {
	inc  crdt.Inc
	seq  uint64
	more map[crdt.Inc]uint64
}

// lowestSeqs returns the lowest sequence number in cells for each writer.
func lowestSeqs(cells []*crdt.Cell) seqByInc {
	s := seqByInc{inc: cells[0].Dot.Inc, seq: cells[0].Dot.Seq}
	for _, c := range cells {
		d := c.Dot
		if d.Inc == s.inc {
			s.seq = min(s.seq, d.Seq)
			continue
		}
		if s.more == nil {
			s.more = make(map[crdt.Inc]uint64)
		}
		if seq, ok := s.more[d.Inc]; !ok || d.Seq < seq {
			s.more[d.Inc] = d.Seq
		}
	}
	return s
}

func (s seqByInc) of(inc crdt.Inc) (seq uint64, ok bool) {
	if inc == s.inc {
		return s.seq, true
	}
	seq, ok = s.more[inc]
	return seq, ok
}

func (g *keyspaceChanges) reset() {
	g.dropped = false
	clear(g.added)
	clear(g.clock)
	clear(g.pending)
	g.added, g.removed, g.clock, g.clockAt, g.copiedIn = g.added[:0], g.removed[:0], g.clock[:0], nil, g.copiedIn[:0]
}

// releaseWaiters wakes the calls of Flush that wait for a's batch. Writer.mu must be held.
func (a *accumulator) releaseWaiters() {
	if a.written != nil {
		close(a.written)
		a.written = nil
	}
}
