package bulk

import (
	"cmp"
	"iter"
)

// Join performs a full outer join of two sequences that are sorted by key. For
// each key it yields the left and the right item, with nil for a side that lacks the
// key. It stops after the first error.
func Join[T any](left, right iter.Seq2[T, error], key func(*T) string) iter.Seq2[[2]*T, error] {
	return func(yield func([2]*T, error) bool) {
		nextL, stopL := iter.Pull2(left)
		defer stopL()
		nextR, stopR := iter.Pull2(right)
		defer stopR()
		l, errL, okL := nextL()
		r, errR, okR := nextR()
		for okL || okR {
			if err := cmp.Or(errL, errR); err != nil {
				yield([2]*T{}, err)
				return
			}
			var both [2]*T
			takeL := okL && (!okR || key(&l) <= key(&r))
			takeR := okR && (!okL || key(&r) <= key(&l))
			if takeL {
				one := l
				both[0] = &one
				l, errL, okL = nextL()
			}
			if takeR {
				one := r
				both[1] = &one
				r, errR, okR = nextR()
			}
			if !yield(both, nil) {
				return
			}
		}
	}
}
