//go:build linux

package workload

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

// eventual returns the workloads for eventual keyspaces.
func eventual() []Workload {
	return []Workload{
		available(), causal(), concern(), counter(), deletes(), holds(), owner(), redisConflicts(), register(), services(), session(), set(), ttl(), watch(),
	}
}

// roamTimeout bounds an operation that waits for its node to receive writes from other
// nodes. It is short, because during a partition the wait cannot succeed.
const roamTimeout = 300 * time.Millisecond

// unawareTimeout bounds the probe in Site.unaware.
const unawareTimeout = 100 * time.Millisecond

// disksSurvive reports whether no fault of the run destroys data that a node has synced
// to disk.
func (s *Site) disksSurvive() bool { return s.Acks == client.AcksLocal }

// durablePut returns the options that make a put survive all faults of the run.
func (s *Site) durablePut() *client.PutOptions {
	return &client.PutOptions{Durable: true, Acks: s.Acks}
}

// update applies one change to a CRDT value, durably enough to survive all faults of
// the run.
func (s *Site) update(ctx context.Context, ks client.Keyspace, c client.Change) (client.Version, error) {
	return ks.Update(ctx, []client.Change{c}, &client.UpdateOptions{Durable: true, Acks: s.Acks})
}

// RecordWrite calls do with the eventual keyspace at a node, and records the call as
// the operation o with the arguments in.
func (s *Site) RecordWrite(ctx context.Context, o history.Op, at Node, in any, do func(client.Keyspace) (out any, err error)) history.Outcome {
	o.Node = at.String()
	return s.record(ctx, o, in, func() (any, history.Outcome, error) {
		ks, err := s.At(ctx, at)
		if err != nil {
			return nil, history.Failed, err
		}
		out, err := do(ks)
		return out, OutcomeOf(err), err
	})
}

// RecordRead is like RecordWrite, but treats client.ErrNotFound as a successful result.
func (s *Site) RecordRead(ctx context.Context, o history.Op, at Node, in any, do func(client.Keyspace) (out any, err error)) history.Outcome {
	return s.RecordWrite(ctx, o, at, in, func(ks client.Keyspace) (any, error) {
		out, err := do(ks)
		if errors.Is(err, client.ErrNotFound) {
			err = nil
		}
		return out, err
	})
}

// unaware reports whether a node confirms that it has not yet received the write
// covered by a consistency token. If so, all of the node's earlier writes are
// concurrent with that write.
//
// Anti-entropy can make a value visible before the node's clock covers it. If that
// value is removed in the meantime, the removal is pending until the clock catches up.
// While a node has pending removals, unaware therefore returns false.
func (s *Site) unaware(ctx context.Context, at Node, of client.Token) bool {
	ctx, cancel := context.WithTimeout(ctx, unawareTimeout)
	defer cancel()
	c, err := at.Client(ctx)
	if err != nil {
		return false
	}
	now, err := c.Status(ctx)
	if err != nil || slices.ContainsFunc(now.Keyspaces, func(ks client.KeyspaceStatus) bool { return ks.Name == s.Keyspace && ks.Pending > 0 }) {
		return false
	}
	ks, err := s.At(ctx, at)
	if err != nil {
		return false
	}
	_, err = ks.Get(ctx, "unaware", &client.GetOptions{After: of})
	return confirmsUnaware(err)
}

// confirmsUnaware reports whether err is the node's own response that it has not caught
// up. The client also returns ErrNotCaughtUp for a timeout, in which case the node may
// have the write.
func confirmsUnaware(err error) bool {
	return errors.Is(err, client.ErrNotCaughtUp) && !errors.Is(err, client.ErrTimeout)
}

// EachNode calls f concurrently for every node and waits for all calls to return.
func (s *Site) EachNode(ctx context.Context, f func(ctx context.Context, at Node)) {
	var wg sync.WaitGroup
	for _, n := range s.Nodes {
		wg.Go(func() { f(ctx, n) })
	}
	wg.Wait()
}

// finalClient is the client ID of the final reads.
const finalClient = -1

// onlyFaults reports whether the run injects no faults other than the given ones.
func (s *Site) onlyFaults(harmless ...string) bool {
	return !slices.ContainsFunc(s.Faults, func(f string) bool { return !slices.Contains(harmless, f) })
}
