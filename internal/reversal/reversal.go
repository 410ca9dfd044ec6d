// Package reversal records which parts of a counter repairs have reverted, so that concurrent repairs
// revert each part exactly once. It is pure.
//
// A series of adds has two running totals, of its increments and of its decrements. An add occupies the
// positions by which it has raised its total. Replicas agree on these positions, even if anti-entropy has
// merged several adds into one.
package reversal

import (
	"encoding/binary"
	"math"
)

// Totals holds an amount for the increments, and one for the decrements.
type Totals [2]uint64

// A Profile assigns a number to each position of a series. It is immutable, and its zero value assigns 0.
//
// In *marks*, the number says how often repairs have reverted or reinstated the position, so an odd
// number means reverted. Marks only grow, and merge by [Max].
type Profile [2][]step

// A step assigns n to the positions from the end of the previous step up to end.
type step struct{ end, n uint64 }

// forgotten is the number of the lowest positions of a profile, if their details are lost.
const forgotten = math.MaxUint64

// maxSteps limits each half of a profile.
const maxSteps = 256

// MaxBytes limits the encoding of a profile.
const MaxBytes = 2 * (maxSteps + 1) * 2 * binary.MaxVarintLen64

// Range returns the profile that assigns 1 to the positions in [from, to).
func Range(from, to Totals) (p Profile) {
	for i := range p {
		if from[i] < to[i] {
			p[i] = appendStep(appendStep(nil, step{from[i], 0}), step{to[i], 1})
		}
	}
	return p
}

// appendStep appends s unless it is empty, and joins it with an equal predecessor.
func appendStep(steps []step, s step) []step {
	last := len(steps) - 1
	switch {
	case s.end == 0, last >= 0 && s.end <= steps[last].end:
		return steps
	case last >= 0 && s.n == steps[last].n:
		steps[last].end = s.end
		return steps
	}
	return append(steps, s)
}

// walk calls f for each range of positions in which neither a nor b changes.
func walk(a, b []step, f func(from, to, m, n uint64)) {
	var from uint64
	for len(a)+len(b) > 0 {
		x, y := step{end: math.MaxUint64}, step{end: math.MaxUint64}
		if len(a) > 0 {
			x = a[0]
		}
		if len(b) > 0 {
			y = b[0]
		}
		to := min(x.end, y.end)
		f(from, to, x.n, y.n)
		from = to
		if len(a) > 0 && x.end == to {
			a = a[1:]
		}
		if len(b) > 0 && y.end == to {
			b = b[1:]
		}
	}
}

// zip applies f to the numbers of each position that is not forgotten. f(0, 0) must be 0.
func zip(p, q Profile, f func(m, n uint64) uint64) (result Profile) {
	for i := range result {
		var steps []step
		walk(p[i], q[i], func(_, to, m, n uint64) {
			if m == forgotten || n == forgotten {
				steps = appendStep(steps, step{to, forgotten})
			} else {
				steps = appendStep(steps, step{to, f(m, n)})
			}
		})
		if last := len(steps) - 1; last >= 0 && steps[last].n == 0 {
			steps = steps[:last]
		}
		result[i] = steps
	}
	return result
}

// Limited returns p without the details of its lowest positions, if it has too many.
func (p Profile) Limited() Profile {
	for i, steps := range p {
		if extra := len(steps) - maxSteps; extra > 0 {
			p[i] = append([]step{{steps[extra].end, forgotten}}, steps[extra+1:]...)
		}
	}
	return p
}

// Forget returns p without the details of the positions below end. A forgotten position stays forgotten
// in all results, and adds nothing to [Profile.Lacks].
func (p Profile) Forget(end Totals) Profile {
	return Max(p, Profile{appendStep(nil, step{end[0], forgotten}), appendStep(nil, step{end[1], forgotten})})
}

// Max returns the higher number of each position.
func Max(p, q Profile) Profile {
	return zip(p, q, func(m, n uint64) uint64 { return max(m, n) })
}

// Without returns the positions of set that are not reverted in marks. A set assigns only 0 and 1, so
// marks may be a set too.
func Without(set, marks Profile) Profile {
	return zip(set, marks, func(in, n uint64) uint64 { return in &^ (n % 2) })
}

// Keep returns the lowest marks, at or above the given ones, that revert exactly those positions of
// the set live that are not in the set wanted.
func Keep(marks, live, wanted Profile) Profile {
	const stays, reverted = 2, 1
	goals := zip(live, wanted, func(isLive, isWanted uint64) uint64 { return isLive * (reverted + isWanted*(stays-reverted)) })
	return zip(marks, goals, func(n, goal uint64) uint64 {
		if goal != 0 && n%2 != goal%2 {
			return n + 1
		}
		return n
	})
}

// Lacks returns the amounts that a correction with these marks must add to match all, which is the
// [Max] of them and others. Reverting an increment is a decrement, and reinstating it is an increment.
func (p Profile) Lacks(all Profile) (amounts Totals) {
	for i := range p {
		walk(p[i], all[i], func(from, to, have, want uint64) {
			if want != forgotten && want > have {
				amounts[i] += (to - from) * (want/2 - have/2)
				amounts[1-i] += (to - from) * ((want+1)/2 - (have+1)/2)
			}
		})
	}
	return amounts
}

// Append appends the encoding of p to b. For each half, that is the number of its steps, and the length
// and number of each step, all as uvarints. The zero Profile has an empty encoding.
func (p Profile) Append(b []byte) []byte {
	if len(p[0])+len(p[1]) == 0 {
		return b
	}
	for _, steps := range p {
		b = binary.AppendUvarint(b, uint64(len(steps)))
		var from uint64
		for _, s := range steps {
			b = binary.AppendUvarint(binary.AppendUvarint(b, s.end-from), s.n)
			from = s.end
		}
	}
	return b
}

// Decode is the inverse of [Profile.Append]. It returns the zero Profile for malformed input.
func Decode(b []byte) (p Profile) {
	valid := true
	next := func() uint64 {
		u, size := binary.Uvarint(b)
		valid = valid && size > 0
		b = b[max(size, 0):]
		return u
	}
	for i := range p {
		var end uint64
		for range min(next(), maxSteps) {
			end += next()
			p[i] = appendStep(p[i], step{end, next()})
		}
	}
	if !valid || len(b) > 0 {
		return Profile{}
	}
	return p
}
