package reversal

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// Totals holds an amount for the increments, and one for the decrements.
type Totals [2]uint64

// Plus returns the sum of t and other. A part that overflows becomes math.MaxUint64.
func (t Totals) Plus(other Totals) Totals {
	return Totals{t[0] + min(other[0], ^t[0]), t[1] + min(other[1], ^t[1])}
}

// Net returns the increments minus the decrements. The result may wrap around.
func (t Totals) Net() int64 { return int64(t[0] - t[1]) }

// TotalsOf returns the totals of a single add.
func TotalsOf(n int64) Totals {
	if n < 0 {
		return Totals{0, -uint64(n)}
	}
	return Totals{uint64(n), 0}
}

// A Series identifies the adds that one process makes to a counter, by the dot of the first.
type Series struct{ Inc, Seq uint64 }

// PlainInc is the Inc of the series that hold the amounts of plain repairs; see [Repair.Plain].
const PlainInc = math.MaxUint64 - 1

func (s Series) compare(other Series) int {
	return cmp.Or(cmp.Compare(s.Inc, other.Inc), cmp.Compare(s.Seq, other.Seq))
}

// A Set holds adds of a counter. An add occupies the positions by which it has raised the running total
// of its series, so replicas agree on them even if anti-entropy has merged several adds into one.
//
// The methods of a Set modify neither their receiver nor their arguments. A nil Set is empty.
type Set map[Series]positions

// positions has the spans of a series' increments, and those of its decrements.
type positions [2]spans

func (p positions) empty() bool { return len(p[0])+len(p[1]) == 0 }

// spans are sorted, and neither overlap nor touch.
type spans []span

// A span is the interval [from, to), which is not empty.
type span struct{ from, to uint64 }

// UpTo returns all adds of each series up to the given running total.
func UpTo(totals map[Series]Totals) Set {
	s, all := make(Set, len(totals)), make(spans, 0, 2*len(totals))
	for series, total := range totals {
		var p positions
		for i, end := range total {
			if end > 0 {
				all = append(all, span{0, end})
				p[i] = slices.Clip(all[len(all)-1:])
			}
		}
		s.put(series, p)
	}
	return s
}

func (s Set) put(series Series, p positions) {
	if !p.empty() {
		s[series] = p
	}
}

// Ends returns the running total of each series after its last add in s.
func (s Set) Ends() map[Series]Totals {
	ends := make(map[Series]Totals, len(s))
	for series, p := range s {
		var end Totals
		for i, half := range p {
			if len(half) > 0 {
				end[i] = half[len(half)-1].to
			}
		}
		ends[series] = end
	}
	return ends
}

// Sum returns the amounts of all adds in s.
func (s Set) Sum() (sum Totals) {
	for _, p := range s {
		for i, half := range p {
			for _, sp := range half {
				sum[i] += min(sp.to-sp.from, ^sum[i])
			}
		}
	}
	return sum
}

// Union returns the adds that are in s or in other.
func (s Set) Union(other Set) Set {
	result := make(Set, max(len(s), len(other)))
	maps.Copy(result, s)
	for series, q := range other {
		p := s[series]
		result[series] = positions{p[0].union(q[0]), p[1].union(q[1])}
	}
	return result
}

// Without returns the adds of s that are not in other.
func (s Set) Without(other Set) Set {
	if s != nil && len(other) == 0 {
		return s
	}
	result := make(Set, len(s))
	for series, p := range s {
		q := other[series]
		result.put(series, positions{p[0].without(q[0]), p[1].without(q[1])})
	}
	return result
}

// Intersect returns the adds that are in both s and other.
func (s Set) Intersect(other Set) Set { return s.Without(s.Without(other)) }

// Filter returns the adds of those series for which keep returns true.
func (s Set) Filter(keep func(Series) bool) Set {
	result := maps.Clone(s)
	maps.DeleteFunc(result, func(series Series, _ positions) bool { return !keep(series) })
	return result
}

// Newest returns the adds of each process's newest series. It continues no older one of the same kind.
func (s Set) Newest() Set {
	newest := s.newestSeqs()
	return s.Filter(func(series Series) bool { return series.Seq == newest[series.Inc] })
}

func (s Set) newestSeqs() map[uint64]uint64 {
	newest := make(map[uint64]uint64)
	for series := range s {
		newest[series.Inc] = max(newest[series.Inc], series.Seq)
	}
	return newest
}

// maxSpans is how many spans of increments, and of decrements, a limited Set has.
const maxSpans = 1024

// Limited returns s without its oldest adds, if it has too many spans.
func (s Set) Limited() Set {
	kept := s.sortedSeries()
	kept = kept[max(0, len(kept)-maxSpans):]
	result := make(Set, len(kept))
	for _, series := range kept {
		p := s[series]
		for i, half := range p {
			p[i] = half[max(0, len(half)-maxSpans/len(kept)):]
		}
		result[series] = p
	}
	return result
}

func (s Set) sortedSeries() []Series { return slices.SortedFunc(maps.Keys(s), Series.compare) }

func (a spans) union(b spans) spans {
	result := make(spans, 0, len(a)+len(b))
	for len(a)+len(b) > 0 {
		if len(a) == 0 || len(b) > 0 && b[0].from < a[0].from {
			a, b = b, a
		}
		if last := len(result) - 1; last >= 0 && a[0].from <= result[last].to {
			result[last].to = max(result[last].to, a[0].to)
		} else {
			result = append(result, a[0])
		}
		a = a[1:]
	}
	return result
}

func (a spans) without(b spans) (result spans) {
	if len(b) == 0 {
		return a
	}
	for _, sp := range a {
		for len(b) > 0 && b[0].from < sp.to {
			if sp.from < b[0].from {
				result = append(result, span{sp.from, b[0].from})
			}
			sp.from = max(sp.from, b[0].to)
			if b[0].to > sp.to {
				break // b[0] may overlap the next span too
			}
			b = b[1:]
		}
		if sp.from < sp.to {
			result = append(result, sp)
		}
	}
	return result
}
