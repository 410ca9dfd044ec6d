//go:build linux && integration

package servers

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/job"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// strongInfo waits until the keyspace has a leader and returns its Raft group's state.
func strongInfo(t *testing.T, ctx context.Context, c *lab.Cluster) client.StrongInfo {
	t.Helper()
	_, i, err := c.AwaitLeader(ctx, keyspace, servingTimeout)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func voterNames(i client.StrongInfo) (names []string) {
	for _, v := range i.Voters {
		if v.Role == "voter" {
			names = append(names, v.Server)
		}
	}
	return names
}

// While clients write, a voter is added, the leader is removed, and the next leader is
// decommissioned and stopped. Writes continue throughout, and no acknowledged write is
// lost. Decommissioning takes about 20 s, so it runs only with MESH_LONG=1.
func TestMembersChangeUnderLoad(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := newCluster(t, 5, true)
	startWithKeyspace(t, ctx, c, 3)
	jobs := []*job.Job{job.Start(t, ctx, c, keyspace, "cas"), job.Start(t, ctx, c, keyspace, "strong-watch")}
	progress := func(n int) {
		t.Helper()
		for _, j := range jobs {
			j.Progress(n)
		}
	}
	progress(100)
	// change performs a membership change through a server that is not affected by it,
	// and checks that writes continue.
	change := func(what, server string, op func(context.Context, *client.Client) error) {
		t.Helper()
		from, begin := jobs[0].Done(), time.Now()
		i := slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return n.Name != server && n.Pid() != 0 })
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := op(bounded, clientOf(t, ctx, c.Nodes[i])); err != nil {
			t.Fatalf("%s %s: %v, %d operations meanwhile; %+v", what, server, err, jobs[0].Done()-from, strongInfo(t, ctx, c))
		}
		t.Logf("%s %s: %v, %d operations meanwhile, voters %v", what, server, time.Since(begin).Round(time.Millisecond), jobs[0].Done()-from, voterNames(strongInfo(t, ctx, c)))
		progress(20)
	}
	before := strongInfo(t, ctx, c)
	i := slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return !slices.Contains(voterNames(before), n.Name) })
	added := c.Nodes[i].Name
	// await is needed because a node's view of the placement table can lag behind a change.
	await := func(what string, cond func() bool) {
		t.Helper()
		if err := c.Await(ctx, c.Nodes[:1], servingTimeout, "see that "+what, func(*lab.Node) (bool, error) { return cond(), nil }); err != nil {
			t.Fatalf("%v; %+v", err, strongInfo(t, ctx, c))
		}
	}
	await(added+" has registered", func() bool { return c.Nodes[i].LogContains("server registered") })
	change("add", added, func(ctx context.Context, c *client.Client) error { return c.AddVoter(ctx, keyspace, added) })
	await(added+" is a voter", func() bool { return slices.Contains(voterNames(strongInfo(t, ctx, c)), added) })
	removed := strongInfo(t, ctx, c).Leader
	change("remove the leader", removed, func(ctx context.Context, c *client.Client) error { return c.RemoveVoter(ctx, keyspace, removed) })
	await(removed+" was removed", func() bool {
		now := strongInfo(t, ctx, c)
		return !slices.Contains(voterNames(now), removed) && now.Leader != removed
	})
	if tier.Long() {
		gone := strongInfo(t, ctx, c).Leader
		change("decommission the leader", gone, func(ctx context.Context, c *client.Client) error { return c.Decommission(ctx, gone) })
		n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return n.Name == gone })]
		for _, name := range []string{keyspace, "_system"} {
			i, err := clientOf(t, ctx, c.Others(n)[0]).StrongInfo(ctx, name)
			if err != nil {
				t.Fatal(err)
			}
			if slices.ContainsFunc(i.Voters, func(v client.StrongVoter) bool { return v.Server == gone }) || len(voterNames(i)) < 3 {
				t.Errorf("%s after the decommission of %s: %+v", name, gone, i.Voters)
			}
		}
		if err := n.Stop(); err != nil {
			t.Errorf("stop decommissioned server %s: %v", gone, err)
		}
		progress(50)
	}
	for _, j := range jobs {
		j.Judge(running(c))
	}
}
