// Package dotset has operations on sets of dots whose cost depends only on the number of spans, because a
// span from a peer can be arbitrarily large.
package dotset

import (
	"cmp"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Of returns the union of spans, which may be unsorted and may overlap. It sorts
// spans in place.
func Of(spans []crdt.Span) crdt.Dots {
	slices.SortFunc(spans, func(a, b crdt.Span) int {
		return cmp.Or(cmp.Compare(a.Inc, b.Inc), cmp.Compare(a.Lo, b.Lo))
	})
	out := make(crdt.Dots, 0, len(spans))
	for _, sp := range spans {
		if n := len(out); n > 0 && out[n-1].Inc == sp.Inc && sp.Lo-1 <= out[n-1].Hi {
			out[n-1].Hi = max(out[n-1].Hi, sp.Hi)
			continue
		}
		out = append(out, sp)
	}
	return out
}

// Size returns the number of dots in d. It saturates at math.MaxInt, because a span
// from a peer can be arbitrarily large.
func Size(d crdt.Dots) int {
	var n uint64
	for _, sp := range d {
		if n += sp.Hi - sp.Lo; n >= math.MaxInt-1 || sp.Hi-sp.Lo >= math.MaxInt-1 {
			return math.MaxInt
		}
		n++
	}
	return int(n)
}

// Split partitions dots in two. The first result holds the dots whose incarnation
// satisfies the given predicate, and the second result holds the rest.
func Split(dots crdt.Dots, in func(crdt.Inc) bool) (yes, no crdt.Dots) {
	for i := 0; i < len(dots); {
		j := i + 1
		for j < len(dots) && dots[j].Inc == dots[i].Inc {
			j++
		}
		if in(dots[i].Inc) {
			yes = append(yes, dots[i:j]...)
		} else {
			no = append(no, dots[i:j]...)
		}
		i = j
	}
	return yes, no
}

// Minus returns the dots of a that are not in b.
func Minus(a, b crdt.Dots) crdt.Dots {
	var out crdt.Dots
	for _, sp := range a {
		// Both sets are sorted, so spans of b that end before sp cannot overlap any
		// later span of a.
		for len(b) > 0 && (b[0].Inc < sp.Inc || b[0].Inc == sp.Inc && b[0].Hi < sp.Lo) {
			b = b[1:]
		}
		lo, rest := sp.Lo, true
		for _, cut := range b {
			if cut.Inc != sp.Inc || cut.Lo > sp.Hi {
				break
			}
			if lo < cut.Lo {
				out = append(out, crdt.Span{Inc: sp.Inc, Lo: lo, Hi: cut.Lo - 1})
			}
			if cut.Hi >= sp.Hi { // check before computing cut.Hi+1, which could overflow
				rest = false
				break
			}
			lo = cut.Hi + 1
		}
		if rest {
			out = append(out, crdt.Span{Inc: sp.Inc, Lo: lo, Hi: sp.Hi})
		}
	}
	return out
}

// Overlap reports whether a and b have a dot in common.
func Overlap(a, b crdt.Dots) bool {
	for i, j := 0, 0; i < len(a) && j < len(b); {
		x, y := a[i], b[j]
		switch {
		case x.Inc < y.Inc || x.Inc == y.Inc && x.Hi < y.Lo:
			i++
		case y.Inc < x.Inc || y.Hi < x.Lo:
			j++
		default:
			return true
		}
	}
	return false
}
