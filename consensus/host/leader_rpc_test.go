package host_test

import (
	"context"
	"testing"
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
