package crdt

import (
	"cmp"
	"maps"
	"slices"
)

// Authors gives access to a replica's live cells by the incarnation that wrote them.
// MapCells implements it.
type Authors interface {
	// Authors returns the incarnations that have live cells, in no particular order.
	Authors() []Inc
	// HasCells reports whether inc has any live cell.
	HasCells(inc Inc) bool
	// DotsOf returns the dots of inc's live cells, in no particular order.
	DotsOf(inc Inc) []Dot
}

// A Survey summarizes what a replica holds from closed incarnations, which will not
// write again. Members exchange surveys. Once all surveys match, those incarnations can
// be sealed, which makes their sets of dots final; see [Decide].
type Survey struct {
	// Digest is a hash over the closed incarnations. For each incarnation, it covers
	// the dots in the clock, the dots of live cells that are not in the clock yet
	// (provisional cells), and whether the incarnation has any live cell.
	Digest uint64
	// Floor is the oldest incarnation that may still write. It is chosen from the
	// replica's own incarnation and those that have a clock entry or a live cell.
	Floor Inc
}

// An Agreement records that all remaining members hold the same writes from closed
// incarnations (processes that will not write again). Digest is the [Survey] digest
// that they all reported. A replica may apply the agreement only if its own survey has
// that digest.
type Agreement struct {
	Digest  uint64
	Horizon Inc // every incarnation older than Horizon is closed on all members
}

// Survey summarizes what the replica holds from closed incarnations. The argument a
// must describe the replica's live cells.
func (r *Replica) Survey(a Authors) Survey {
	s := Survey{Floor: r.floor(a)}
	for _, inc := range r.clock.Incs() {
		if e := r.clock.entries[inc]; e.Closed {
			s.Digest = mixEntry(s.Digest, inc, r.withProvisional(a, inc, e), a.HasCells(inc))
		}
	}
	return s
}

// floor returns the oldest incarnation that may still write; see [Survey.Floor].
func (r *Replica) floor(a Authors) Inc {
	floor := r.inc
	for inc, e := range r.clock.entries {
		if inc != horizonInc && !e.Closed {
			floor = min(floor, inc)
		}
	}
	for _, inc := range a.Authors() {
		if _, ok := r.clock.entries[inc]; !ok {
			floor = min(floor, inc)
		}
	}
	return floor
}

// seal makes the set of dots of inc final, if inc is closed. The caller must then call
// purgePending.
func (r *Replica) seal(inc Inc, a Authors) {
	if e := r.clock.entries[inc]; e.Closed && !e.Sealed {
		e = r.withProvisional(a, inc, e)
		e.Sealed = true
		r.clock.entries[inc] = e
		r.changes.Clock = append(r.changes.Clock, inc)
	}
}

// withProvisional returns the clock entry e of incarnation inc as it will be once inc
// is sealed (declared final). Sealing adds the dots of provisional cells, which are
// live but not in the clock yet, because their ops may never arrive. If e is already
// sealed, it is returned unchanged.
func (r *Replica) withProvisional(a Authors, inc Inc, e Entry) Entry {
	if e.Sealed {
		return e
	}
	var provisional []Dot // usually few or none, even among very many cells
	for _, d := range a.DotsOf(inc) {
		if !e.Contains(d.Seq) {
			provisional = append(provisional, d)
		}
	}
	slices.SortFunc(provisional, Dot.Compare)
	for _, d := range provisional {
		e = e.with(Interval{d.Seq, d.Seq})
	}
	return e
}

// Decide checks whether all remaining members of the keyspace reported the same survey
// digest, and if so returns their agreement. The caller passes its own survey as own,
// and the other members' surveys as others.
//
// The agreement's Horizon is the cutoff below which replicas may forget incarnations.
// It is at most limit. The caller must choose a limit that is no newer than the
// incarnation of any remaining member, and no newer than the newest incarnation that is
// old enough to forget.
func Decide(own Survey, others []Survey, limit Inc) (a Agreement, ok bool) {
	a = Agreement{Digest: own.Digest, Horizon: min(own.Floor, limit)}
	for _, s := range others {
		if s.Digest != own.Digest {
			return Agreement{}, false
		}
		a.Horizon = min(a.Horizon, s.Floor)
	}
	return a, true
}

// Agree applies the agreement if it matches the replica's current survey, and reports
// whether it was applied. Applying it takes two steps.
//
// First, every closed incarnation is sealed, which makes its set of dots final. The
// dots of the incarnation's provisional cells and pending removals are added to the
// clock.
//
// Second, the clock's horizon is raised. A sealed incarnation that is older than the
// horizon and has no live cells is retired: its clock entry is deleted. Retiring is
// safe because no member still has a live cell from that incarnation, and all members
// know the same dots from it.
func (r *Replica) Agree(a Agreement, cells Authors) bool {
	if own := r.Survey(cells); own.Digest != a.Digest || own.Floor < a.Horizon {
		return false
	}
	for _, inc := range r.clock.Incs() {
		r.seal(inc, cells)
	}
	if r.clock.raiseHorizon(a.Horizon) {
		r.changes.Clock = append(r.changes.Clock, horizonInc)
	}
	r.purgePending() // must precede the loop below, which assumes that sealed writers have no pending removals
	for _, inc := range r.clock.Incs() {
		if inc != horizonInc && inc < r.clock.horizon && r.clock.entries[inc].Sealed && !cells.HasCells(inc) {
			r.clock.retire(inc)
			r.changes.Clock = append(r.changes.Clock, inc)
		}
	}
	return true
}

// mixEntry folds a clock entry into the digest h. Entries must be added in ascending
// order of incarnation.
func mixEntry(h uint64, inc Inc, e Entry, alive bool) uint64 {
	h = mix(h ^ uint64(inc))
	h = mix(h ^ e.Prefix)
	for _, is := range e.Islands {
		h = mix(mix(h^is.Lo) ^ is.Hi)
	}
	if alive {
		h = ^h
	}
	return mix(h + uint64(len(e.Islands)))
}

// mix is the finalizer of splitmix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Authors implements Authors.
func (m *MapCells) Authors() []Inc {
	incs := make(map[Inc]struct{})
	for d := range m.dots {
		incs[d.Inc] = struct{}{}
	}
	return slices.Sorted(maps.Keys(incs))
}

// HasCells implements Authors.
func (m *MapCells) HasCells(inc Inc) bool { return len(m.DotsOf(inc)) > 0 }

// DotsOf implements Authors.
func (m *MapCells) DotsOf(inc Inc) []Dot {
	var dots []Dot
	for d := range m.dots {
		if d.Inc == inc {
			dots = append(dots, d)
		}
	}
	slices.SortFunc(dots, func(a, b Dot) int { return cmp.Compare(a.Seq, b.Seq) })
	return dots
}
