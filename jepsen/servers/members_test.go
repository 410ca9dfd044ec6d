//go:build linux && integration

package servers

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/tier"
	"github.com/meshkv/meshkv/jepsen/job"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// info is what a running server says of the keyspace, once it knows who leads.
func info(t *testing.T, ctx context.Context, c *lab.Cluster) client.StrongInfo {
	t.Helper()
	_, i, err := c.AwaitLeader(ctx, keyspace, servingAfter)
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

// While clients write, a voter is added and the leader removed, and then the server that leads next is emptied and stopped: writes
// go on all the time, and none that was acknowledged is lost. The server is emptied with MESH_LONG=1 alone: it takes some 20 s.
func TestMembersChangeUnderLoad(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := newCluster(t, 5, true)
	begin(t, ctx, c, 3)
	jobs := []*job.Job{job.Start(t, ctx, c, keyspace, "cas"), job.Start(t, ctx, c, keyspace, "strong-watch")}
	progress := func(n int) {
		t.Helper()
		for _, j := range jobs {
			j.Progress(n)
		}
	}
	progress(100)
	// change has a change of members made, at a server that it does not concern. While it is made, writes go on.
	change := func(what, server string, op func(context.Context, *client.Client) error) {
		t.Helper()
		from, begin := jobs[0].Done(), time.Now()
		i := slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return n.Name != server && n.Pid() != 0 })
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := op(bounded, clientOf(t, ctx, c.Nodes[i])); err != nil {
			t.Fatalf("%s %s: %v, %d operations meanwhile; %+v", what, server, err, jobs[0].Done()-from, info(t, ctx, c))
		}
		t.Logf("%s %s: %v, %d operations meanwhile, voters %v", what, server, time.Since(begin).Round(time.Millisecond), jobs[0].Done()-from, voterNames(info(t, ctx, c)))
		progress(20)
	}
	before := info(t, ctx, c)
	i := slices.IndexFunc(c.Nodes, func(n *lab.Node) bool { return !slices.Contains(voterNames(before), n.Name) })
	added := c.Nodes[i].Name
	change("add", added, func(ctx context.Context, c *client.Client) error { return c.AddVoter(ctx, keyspace, added) })
	if now := voterNames(info(t, ctx, c)); !slices.Contains(now, added) {
		t.Fatalf("%s was added, voters %v", added, now)
	}
	removed := info(t, ctx, c).Leader
	change("remove the leader", removed, func(ctx context.Context, c *client.Client) error { return c.RemoveVoter(ctx, keyspace, removed) })
	if now := info(t, ctx, c); slices.Contains(voterNames(now), removed) || now.Leader == removed {
		t.Fatalf("%s was removed, voters %v, leader %s", removed, voterNames(now), now.Leader)
	}
	if tier.Long() {
		gone := info(t, ctx, c).Leader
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
			t.Errorf("%s, which was emptied: %v", gone, err)
		}
		progress(50)
	}
	for _, j := range jobs {
		j.Judge(running(c))
	}
}
