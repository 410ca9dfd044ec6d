package provenance

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A Recorder collects the provenance during the scan of a replica. It is not safe for concurrent use.
type Recorder struct {
	generation uint64
	clock      *crdt.Clock
	pending    crdt.Dots
	visible    func(*crdt.Resolution, *crdt.Cell) bool

	provisional []crdt.Dot // live cells that are not in clock
	records     []byte     // since the last call of Take
	tooLarge    bool
}

// NewRecorder returns a recorder for a replica with the given clock and pending removals, which must be from the
// same moment as the scanned cells. visible reports whether the backup sees a cell.
func NewRecorder(generation uint64, clock *crdt.Clock, pending crdt.Dots, visible func(*crdt.Resolution, *crdt.Cell) bool) *Recorder {
	return &Recorder{generation: generation, clock: clock, pending: pending, visible: visible}
}

// AddKey records the cells of one key, which must be in the order of crdt.ComparePaths.
func (r *Recorder) AddKey(cells []*crdt.Cell) {
	if r.tooLarge {
		return
	}
	for _, c := range cells {
		if !r.clock.Contains(c.Dot) {
			r.provisional = append(r.provisional, c.Dot)
		}
	}
	if c := cells[0]; len(cells) == 1 && c.Kind == crdt.KindRegister && c.Expires == 0 && !c.Ephemeral() {
		return // the common case needs no record
	}
	records := describeKey(cells, r.visible)
	if r.records = records.Append(r.records); len(r.records) > MaxChunk {
		r.records, r.provisional, r.tooLarge = nil, nil, true
	}
}

// Take returns the encoded records of the keys that were added since the last call.
func (r *Recorder) Take() string {
	records := string(r.records)
	r.records = r.records[:0]
	return records
}

// Finish is like Take, and appends the summary.
func (r *Recorder) Finish() string {
	var seen crdt.Dots
	for _, inc := range r.clock.Incs() {
		seen = append(seen, r.clock.Entry(inc).Dots(inc)...)
	}
	last := Records{Summary: &Summary{r.generation, r.clock.Horizon(), seen.Union(r.pending).Union(crdt.DotsOf(r.provisional...))}}
	if r.records = last.Append(r.records); r.tooLarge || len(r.records) > MaxChunk {
		return TooLarge
	}
	return r.Take()
}

// describeKey returns the records of one key.
func describeKey(cells []*crdt.Cell, isVisible func(*crdt.Resolution, *crdt.Cell) bool) (out Records) {
	res := crdt.ResolveCells(cells)
	visible := slices.DeleteFunc(slices.Clone(cells), func(c *crdt.Cell) bool { return !isVisible(res, c) })
	// A write that the backup has not seen may extend the life of a key that expires, but only that of its original cells.
	expires := slices.ContainsFunc(visible, func(c *crdt.Cell) bool { return res.KeyDeadline(c) != 0 })
	for _, c := range cells {
		if expires || c.Ephemeral() { // also if it is hidden, because its owner may come back
			out.Omitted = append(out.Omitted, c.Dot)
		}
	}
	if len(visible) == 0 {
		return out
	}
	shown := slices.MaxFunc(visible, (*crdt.Cell).Compare)
	saved := replaceable(shown, visible)
	for _, c := range visible {
		if len(saved) > 0 && saved[0] == c {
			saved = saved[1:]
		} else if !expires && !c.Ephemeral() {
			out.Omitted = append(out.Omitted, c.Dot)
		}
	}
	if shown.Kind == crdt.KindCounter {
		adds := res.CounterParts(slices.Values(visible), func(*crdt.Cell) bool { return true }).Seen()
		adds = adds.Filter(func(s reversal.Series) bool { return s.Inc != reversal.PlainInc }) // no process continues those
		if len(adds) > 0 {
			out.Counters = []Counter{{shown.Key, adds}}
		}
	}
	return out
}

// replaceable returns, in order, the visible cells of a key that its restored value replaces. shown is
// the newest. The others are siblings, which a backup lacks, or cells on which a later write may depend.
func replaceable(shown *crdt.Cell, visible []*crdt.Cell) []*crdt.Cell {
	sameKind := slices.DeleteFunc(slices.Clone(visible), func(c *crdt.Cell) bool { return c.Kind != shown.Kind })
	switch shown.Kind {
	case crdt.KindRegister:
		return []*crdt.Cell{shown}
	case crdt.KindSet:
		return slices.Collect(crdt.Elements(slices.Values(sameKind)))
	case crdt.KindMap:
		return slices.Collect(crdt.Fields(slices.Values(sameKind)))
	case crdt.KindCounter: // later increments count only while their base is live
		return slices.DeleteFunc(sameKind, (*crdt.Cell).ZeroBase)
	}
	return sameKind
}
