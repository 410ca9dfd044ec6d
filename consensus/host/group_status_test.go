package host_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
)

// groupOf returns h's status of the group that serves a keyspace.
func groupOf(t *testing.T, h *host.Host, keyspace string) host.GroupStatus {
	t.Helper()
	for _, g := range h.Groups() {
		for _, k := range g.Keyspaces {
			if k.Name == keyspace {
				return g
			}
		}
	}
	t.Fatalf("no group serves %s", keyspace)
	return host.GroupStatus{}
}

// Groups reports the leader, the lease sessions, and the loss and return of the quorum.
func TestGroupsReportQuorum(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		r := replicaOf(t, ctx, c.hosts["a"], "ks")
		if d, err := r.Do(ctx, &machine.Grant{TTL: uint64(time.Hour / time.Millisecond)}, machine.Request{}); err != nil || d.Err != nil {
			t.Fatal(err, d.Err)
		}
		if _, err := r.Read(ctx); err != nil {
			t.Fatal(err)
		}
		g := groupOf(t, c.hosts["a"], "ks")
		if !g.Quorum || g.Leader == "" || g.Term == 0 || len(g.Members) != 3 || g.Keyspaces[0].Sessions != 1 {
			t.Fatalf("with all servers up: %+v", g)
		}
		c.stop("b")
		c.stop("c")
		for g.Quorum {
			c.sleepOrFail(ctx, "with one of three: %+v", g)
			g = groupOf(t, c.hosts["a"], "ks")
		}
		if g.Leader != "" || g.Since.IsZero() {
			t.Fatalf("without a quorum: %+v", g)
		}
		c.start("b", names...)
		for !g.Quorum {
			c.sleepOrFail(ctx, "with two of three again: %+v", g)
			g = groupOf(t, c.hosts["a"], "ks")
		}
		if g.Elections == 0 {
			t.Fatalf("the group has a new leader, but counts no election: %+v", g)
		}
	})
}
