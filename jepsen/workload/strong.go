//go:build linux

package workload

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

// finishTimeout bounds an operation of Workload.Finish. All faults are healed by then,
// so the operation must complete.
const finishTimeout = 20 * time.Second

// Strong returns the strong keyspace at a node.
func (s *Site) Strong(ctx context.Context, n Node) (client.Strong, error) {
	c, err := n.Client(ctx)
	if err != nil {
		return nil, err
	}
	return c.Strong(ctx, s.Keyspace)
}

// recordStrong calls call with the strong keyspace at a node, and records it. Errors
// are classified as for a write, which may have been applied even if its response was
// lost, unless they are wrapped in noEffect.
func (s *Site) recordStrong(ctx context.Context, id int, at Node, name, key string, in any, call func(client.Strong) (any, error)) history.Outcome {
	return s.record(ctx, history.Op{Client: id, Node: at.String(), Name: name, Key: key}, in, func() (any, history.Outcome, error) {
		ks, err := s.Strong(ctx, at)
		if err != nil {
			return nil, history.Failed, err
		}
		out, err := call(ks)
		if errors.As(err, new(noEffect)) {
			return nil, history.Failed, err
		}
		return out, OutcomeOf(err), err
	})
}

// noEffect wraps the error of a call that cannot have changed anything, such as a read.
type noEffect struct{ error }

func (e noEffect) Unwrap() error { return e.error }

// retry repeats call at the first node until it succeeds, without recording it. It is
// meant for setup and final steps.
func (s *Site) retry(ctx context.Context, what string, call func(context.Context, client.Strong) error) error {
	return s.Await(ctx, s.Nodes[:1], finishTimeout, what, func(n Node) (bool, error) {
		attempt, cancel := context.WithTimeout(ctx, opTimeout)
		defer cancel()
		ks, err := s.Strong(attempt, n)
		if err == nil {
			err = call(attempt, ks)
		}
		return err == nil, err
	})
}

// byCreation sorts entries by creation revision. Entries of the same transaction stay
// in key order.
func byCreation(entries []client.StrongEntry) []client.StrongEntry {
	slices.SortStableFunc(entries, func(a, b client.StrongEntry) int { return cmp.Compare(a.Create, b.Create) })
	return entries
}

// prefixRange returns a read of all keys that start with prefix, which must end in a
// slash.
func prefixRange(prefix string) *client.TxnGet {
	return &client.TxnGet{Key: prefix, End: prefix[:len(prefix)-1] + "0"} // '0' is the byte after '/'
}
