package transfer

import (
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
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
		for both, err := range bulk.Join(left.List(ctx, "", o), right.List(ctx, "", o), func(e *client.Entry) string { return e.Key }) {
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
