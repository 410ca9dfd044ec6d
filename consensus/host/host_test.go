package host_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
)

// replicaOf waits until a host has a replica of a keyspace.
func replicaOf(t *testing.T, ctx context.Context, h *host.Host, name string) *replica.Replica {
	t.Helper()
	r, err := h.AwaitReplica(ctx, name)
	if err != nil {
		t.Fatalf("no replica of %s: %v", name, err)
	}
	return r
}

func putKey(t *testing.T, ctx context.Context, r *replica.Replica, key, value string) replica.Done {
	t.Helper()
	d, err := r.Do(ctx, &machine.Txn{Then: []machine.Op{&machine.Put{Key: key, Value: []byte(value)}}}, machine.Request{})
	if err != nil || d.Err != nil {
		t.Fatalf("put %s: %v, %v", key, err, d.Err)
	}
	return d
}

// keepWriting writes to r until stop is called, which returns the number of writes. It
// pauses after each write, because a single voter commits without advancing virtual time.
func keepWriting(t *testing.T, ctx context.Context, r *replica.Replica, pause time.Duration) (stop func() int) {
	done, written := make(chan struct{}), make(chan int, 1)
	go func() {
		n := 0
		defer func() { written <- n }()
		for {
			select {
			case <-done:
				return
			default:
				putKey(t, ctx, r, "load", "x")
				n++
				time.Sleep(pause)
			}
		}
	}()
	return func() int {
		close(done)
		return <-written
	}
}

func TestThreeServersBootstrapAndServeKeyspace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		c := newCluster(t)
		names := c.startAll("a", "b", "c")
		e, err := c.hosts["b"].Create(ctx, host.Spec{Name: "locks", Voters: 3})
		if err != nil {
			t.Fatal(err)
		}
		if len(e.Keyspace.Members) != 3 {
			t.Fatalf("%d members, want 3", len(e.Keyspace.Members))
		}
		// Every server accepts writes, and a linearizable read on any server sees them
		// immediately.
		for i, name := range names {
			r := replicaOf(t, ctx, c.hosts[name], "locks")
			putKey(t, ctx, r, "key", name)
			for _, other := range names {
				v, err := replicaOf(t, ctx, c.hosts[other], "locks").Read(ctx)
				if err != nil {
					t.Fatalf("read at %s: %v", other, err)
				}
				if got := string(v.Get("key").Value); got != name {
					t.Fatalf("round %d: %s reads %q, want %q", i, other, got, name)
				}
			}
		}
	})
}
