package revert

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/reversal"
)

// expiryToleranceMs is how far apart the deadlines in a file and in a keyspace may be and still count
// as equal. An imported deadline may be inexact: an older node adds a TTL to its own clock.
const expiryToleranceMs = 60_000

// To returns the plan that turns the listed value of a key into the value in a file. A file has no
// history, so the plan replaces whatever the key holds.
//
// The caller sets the exported fields of both values, and omits what has expired or is ephemeral. A
// value other than the zero Value has at least one part, and the parts are sorted by path. To assigns
// their dots, which mean nothing outside the plan.
func To(have, want Value, nowMs int64) Plan {
	have.single, want.single = have.Kind == crdt.KindRegister, want.Kind == crdt.KindRegister
	p := Plan{Have: have, Want: want, Exists: have.Kind != 0}
	for i, c := range slices.Concat(have.Parts, want.Parts) {
		c.Dot = crdt.Dot{Seq: uint64(i) + 1}
	}
	want = want.sharing(have)
	if have.equal(want) {
		return p
	}
	u := unit{live: have.Parts, target: want.Parts}
	if have.Deadline != 0 && !have.single {
		u.live = append(slices.Clip(u.live), &crdt.Cell{Kind: crdt.KindExpiry, Flags: crdt.FlagAnnotation, Expires: have.Deadline})
	}
	if p.Edit, p.Skipped = u.edit(have, want, nowMs); p.Skipped == "" {
		p.Action = actionOf(want)
	}
	return p
}

// Rewrite returns the plan that puts the current value of a register again, with its deadline.
func Rewrite(live []*crdt.Cell, nowMs int64) Plan {
	have := valueOf(live, nowMs, false)
	p := Plan{Have: have, Want: have, Exists: true}
	if have.ephemeral {
		p.Skipped = undo.Bound
		return p
	}
	u := unit{live: live, target: have.Parts}
	if p.Edit, p.Skipped = u.edit(have, have, nowMs); p.Skipped == "" {
		p.Action = undo.Put
	}
	return p
}

// RemoveTTL returns the edit that removes ttl, the last cells of a map, as an ordinary write to the empty
// map would. It still holds after the undo has restored fields of the map.
func RemoveTTL(ttl []*crdt.Cell) Edit {
	e := Edit{Key: ttl[0].Key, scope: &scope{kinds: 1 << crdt.KindMap, heads: ttl}}
	e.Attach(ttl, nil)
	e.setExpiry = true // a field that a client has put meanwhile carries the deadline
	return e
}

// RemovedAdds summarizes the changes of a counter for [ToCounter], given the live cells of the key and
// its changes, newest first.
func RemovedAdds(live []*crdt.Cell, steps iter.Seq[Step]) (removed reversal.Removed) {
	u, ended := newUnit(live, false), newEndedTotals()
	for step := range steps {
		ended.back(step)
		ch := u.state.resolve(step)
		u.state.back(ch)
		if !u.state.isCleanup(ch) {
			removed = withRemoved(removed, ch)
		}
	}
	removed.Ended = ended.adds()
	return removed
}

// ToCounter is like [To] for a counter whose cells are known. partial is true if removed may lack a recent delete.
func ToCounter(want undo.Counter, live []*crdt.Cell, removed reversal.Removed, partial bool, nowMs int64) Plan {
	return toCounter(want, nil, live, removed, partial, nowMs)
}

// toCounter is like [ToCounter] for a value that includes the adds in kept.
func toCounter(want undo.Counter, kept reversal.Set, live []*crdt.Cell, removed reversal.Removed, partial bool, nowMs int64) Plan {
	have := valueOf(live, nowMs, false)
	p := Plan{Have: have, Exists: have.Kind != 0}
	p.Want = Value{Kind: crdt.KindCounter, Number: want.N, Deadline: want.Deadline, incremented: have.incremented, counter: reversal.Counter{Totals: kept}}
	if have.equal(p.Want) && !have.overflows {
		return p
	}
	if (partial || !p.Exists) && len(removed.Cleared) == 0 { // a concurrent undo may know the deleted adds, which would count on top of this value
		p.Want.asOf = reversal.Age{math.MaxUint64, math.MaxUint64}
	}
	u := unit{live: live, target: []*crdt.Cell{{Key: string(want.Key)}}, removedAdds: removed}
	if p.Edit, p.Skipped = u.edit(have, p.Want, nowMs); p.Skipped == "" {
		p.Action = undo.Put
	}
	return p
}

// AddToCounter is like [ToCounter] for a key that has appeared during a restore. The result is the saved value
// plus the adds of clients. The plan writes a checkpoint, so the saved value counts once even if several nodes restore it.
func AddToCounter(saved undo.Counter, live []*crdt.Cell, removed reversal.Removed, combine *undo.Combine, nowMs int64) Plan {
	have := valueOf(live, nowMs, false)
	newer := slices.DeleteFunc(slices.Clone(live), func(c *crdt.Cell) bool { return combine.Supersedes(uint64(c.Dot.Inc), c.HLC.WallMs()) })
	added := valueOf(newer, nowMs, false)
	// Another repair has stated the value, or an old node's running total may include a part of it.
	overlaps := len(added.counter.Checkpoints) > 0 || slices.ContainsFunc(newer, func(c *crdt.Cell) bool { return combine.IsOld(uint64(c.Dot.Inc)) })
	if have.Kind != crdt.KindCounter || added.counter.Initial != 0 || overlaps {
		return Plan{Have: have, Exists: true, Skipped: undo.Appeared}
	}
	kept := added.counter.Counted().Without(removed.Ended)
	n, ok := netOf(kept.Sum().Plus(reversal.TotalsOf(saved.N)))
	if !ok {
		return Plan{Have: have, Exists: true, Skipped: undo.Overflow}
	}
	saved.N, saved.Deadline = n, cmp.Or(added.Deadline, saved.Deadline)
	return toCounter(saved, kept, live, removed, false, nowMs)
}

func actionOf(want Value) undo.Action {
	if want.Kind == 0 {
		return undo.Delete
	}
	return undo.Put
}

// sharing returns v with the parts and the deadline of have, wherever a read could not tell them from its own.
func (v Value) sharing(have Value) Value {
	if near(v.Deadline, have.Deadline) {
		v.Deadline = have.Deadline
	}
	v.Parts = slices.Clone(v.Parts)
	for i, c := range v.Parts {
		j, found := slices.BinarySearchFunc(have.Parts, c.Path, comparePath)
		if found && sameContent(c, have.Parts[j]) && near(c.Expires, have.Parts[j].Expires) {
			v.Parts[i] = have.Parts[j]
		}
	}
	return v
}

func near(a, b int64) bool {
	if a == 0 || b == 0 {
		return a == b
	}
	return max(a, b)-min(a, b) < expiryToleranceMs
}
