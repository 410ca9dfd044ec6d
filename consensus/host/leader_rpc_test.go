package host_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// No election replaces a leader whose Raft connections work, even if gossip reports it as failed.
func TestIsolatedLeaderIsAsked(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		for _, name := range names {
			replicaOf(t, ctx, c.hosts[name], "ks")
		}
		c.isolated.Store(c.leaderOf(ctx, "a", "ks"))
		for _, name := range names {
			if o, err := c.hosts[name].Observe(ctx, "ks"); err != nil || len(o.Members) != 3 {
				t.Errorf("at %s: got %+v, %v; want three members", name, o, err)
			}
		}
	})
}

// A leader that has lost power neither answers nor refuses a call. Once gossip reports it as
// failed, it must not use up the caller's deadline.
func TestFailedLeaderIsAskedOnlyBriefly(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		for _, name := range names {
			replicaOf(t, ctx, c.hosts[name], "ks")
		}
		leader, follower := c.leaderOf(ctx, "a", "ks"), "a"
		if follower == leader {
			follower = "b"
		}
		c.network.Isolate(leader)
		defer c.network.Heal()
		c.isolated.Store(leader)

		start := time.Now()
		if _, err := c.hosts[follower].Observe(ctx, "ks"); err != nil && !errors.Is(err, host.ErrNoQuorum) {
			t.Errorf("got %v, want the answer of a new leader or ErrNoQuorum", err)
		}
		// The lower bound shows that the follower has tried its former leader.
		if took := time.Since(start); took < host.DeadServerTimeout || took > time.Second {
			t.Errorf("the call took %v, want little more than %v", took, host.DeadServerTimeout)
		}
	})
}
