package host_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/consensus/host"
)

// A placement entry alone does not close a replica. The server first confirms its removal
// with the Raft group.
func TestEntryAloneDoesNotCloseReplica(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = true
		refuted := watchLogs("keeping a replica until its Raft group confirms")
		c.logs = refuted
		c.startAll("a", "b", "c")
		e := c.create(ctx, "a", "ks", 3)
		r := replicaOf(t, ctx, c.hosts["c"], "ks")
		putKey(t, ctx, r, "key", "value")
		e.Revision += 1000
		e.Keyspace.Started = true
		e.Keyspace.Members = slices.Clone(e.Keyspace.Members[:2]) // without c
		c.hosts["c"].Learn(e)
		select {
		case <-refuted.seen:
		case <-ctx.Done():
			t.Fatal("the group was not asked")
		}
		if now, ok := c.hosts["c"].Replica("ks"); !ok || now != r {
			t.Fatal("the replica was closed")
		}
		if v, err := r.Read(ctx); err != nil || v.Get("key") == nil {
			t.Fatalf("the replica has lost the key: %v", err)
		}
	})
}

// A removed voter keeps its data for a while, and resumes with it when it is added
// again.
func TestRemovedVoterIsAddedAgain(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = true
		names := c.startAll("a", "b", "c")
		c.awaitRegistered(ctx, 3)
		first := c.create(ctx, "a", "ks", 1).Keyspace.Members[0].Server
		other := names[slices.IndexFunc(names, func(name string) bool { return name != first })]
		change := func(do func(*host.Host, context.Context, string, string) (host.Entry, error), voter bool) {
			t.Helper()
			if _, err := do(c.hosts[first], ctx, "ks", other); err != nil {
				t.Fatal(err)
			}
			if err := c.hosts[first].AwaitVoter(ctx, "ks", other, voter); err != nil {
				t.Fatal(err)
			}
		}
		has := func(keys ...string) {
			t.Helper()
			v, err := replicaOf(t, ctx, c.hosts[other], "ks").Read(ctx)
			for _, key := range keys {
				if err != nil || v.Get(key) == nil {
					t.Fatalf("%s at %s: %v", key, other, err)
				}
			}
		}
		change((*host.Host).AddVoter, true)
		putKey(t, ctx, replicaOf(t, ctx, c.hosts[first], "ks"), "before", "x")
		has("before")
		change((*host.Host).RemoveVoter, false)
		for _, ok := c.hosts[other].Replica("ks"); ok; _, ok = c.hosts[other].Replica("ks") {
			c.sleepOrFail(ctx, "the removed replica is still running")
		}
		if _, err := os.Stat(filepath.Join(c.dir, other, "groups", "ks#1")); err != nil {
			t.Errorf("the removed replica's data was deleted immediately: %v", err)
		}
		putKey(t, ctx, replicaOf(t, ctx, c.hosts[first], "ks"), "between", "x")
		change((*host.Host).AddVoter, true)
		has("before", "between")
		c.stop(other)
		c.start(other, names...)
		has("before", "between")
	})
}
