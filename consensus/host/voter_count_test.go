package host_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// Draining servers one after another shrinks every group, down to a single voter.
func TestDrainWithoutSpareShrinksGroups(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c", "d", "e")
		c.awaitRegistered(ctx, 5)
		c.create(ctx, "a", "ks", 5)
		a := c.hosts["a"]
		putKey(t, ctx, replicaOf(t, ctx, a, "ks"), "key", "value")
		for _, name := range names[1:] {
			c.drain(ctx, "a", name)
			c.stop(name)
		}
		if v, err := replicaOf(t, ctx, a, "ks").Read(ctx); err != nil || v.Get("key") == nil {
			t.Fatalf("the last server lost the key: %v", err)
		}
	})
}

func TestSetVotersNeedsAQuorum(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.awaitRegistered(ctx, 3)
		voter := c.create(ctx, "a", "ks", 1).Keyspace.Members[0].Server
		c.stop(voter)
		h := c.hosts[names[slices.IndexFunc(names, func(name string) bool { return name != voter })]]
		start := time.Now()
		if _, err := h.SetVoters(ctx, "ks", 3); !errors.Is(err, host.ErrNoQuorum) || time.Since(start) > 10*time.Second {
			t.Errorf("got %v after %v, want ErrNoQuorum at once", err, time.Since(start))
		}
		if _, err := h.SetVoters(ctx, "none", 3); !errors.Is(err, host.ErrNotFound) {
			t.Errorf("unknown keyspace: %v", err)
		}
	})
}

// A server that is alive in membership, but does not answer under its replica ID, is
// not added as a learner.
func TestUnreachableSpareIsNotAdded(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.start("a", "a")
		c.start("b")
		c.awaitRegistered(ctx, 2)
		c.network.Isolate("b")
		c.start("c")
		time.Sleep(20 * time.Second)
		if e, _ := c.hosts["a"].Entry(host.System); e.Keyspace.Change != nil {
			t.Fatalf("a change has started: %+v", e.Keyspace.Change)
		}
		c.network.Heal()
		if err := c.hosts["a"].AwaitVoterCount(ctx, host.System, 3); err != nil {
			t.Fatal(err)
		}
	})
}
