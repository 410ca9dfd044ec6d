package transfer

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
)

// A Difference is a key that has different versions on two nodes. A zero version means
// that the key is not visible on that node.
type Difference struct {
	Key         string
	Left, Right client.Version
}

// Diff compares the listings of two replicas of a keyspace, and yields the keys that
// differ in key order.
func Diff(ctx context.Context, left, right client.Keyspace) iter.Seq2[Difference, error] {
	return func(yield func(Difference, error) bool) {
		o := &client.ListOptions{KeysOnly: true}
		for both, err := range mergeByKey(left.List(ctx, "", o), right.List(ctx, "", o), func(e *client.Entry) string { return e.Key }) {
			var d Difference
			if l := both[0]; l != nil {
				d.Key, d.Left = l.Key, l.Version
			}
			if r := both[1]; r != nil {
				d.Key, d.Right = r.Key, r.Version
			}
			if (err != nil || d.Left != d.Right) && !yield(d, err) {
				return
			}
		}
	}
}

// mergeByKey performs a full outer join of two sequences that are sorted by key. For
// each key it yields the left and the right item, with nil for a side that lacks the
// key. It stops after the first error.
func mergeByKey[T any](left, right iter.Seq2[T, error], key func(*T) string) iter.Seq2[[2]*T, error] {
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
