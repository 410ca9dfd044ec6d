//go:build linux && integration

package upgrade

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A released cluster is upgraded node by node under load, and nodes are downgraded
// again before the last one is upgraded. It stays one cluster, strong reads are
// linearizable, no acknowledged write is lost, and no operation fails for clients
// that know two nodes.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		from          release
		secured, long bool
	}{
		{name: "0.1.0", from: v010},
		{name: "0.2.0-secured", from: v020, secured: true},
		{name: "0.2.0", from: v020, long: true},
		{name: "0.3.0-secured", from: v030, secured: true},
		{name: "0.3.0", from: v030},
		{name: "0.4.0-secured", from: v040, secured: true},
		{name: "0.4.0", from: v040},
		{name: "0.5.0-secured", from: v050, secured: true},
		{name: "0.5.0", from: v050},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.long {
				tier.RequireLong(t)
			}
			t.Parallel()
			rollingUpgrade(t, tc.from, tc.secured)
		})
	}
}

func rollingUpgrade(t *testing.T, from release, secured bool) {
	before, now := released[from.commit].Path(t), current.Path(t)
	type step struct {
		node   int // 0 to 2 are servers
		binary string
	}
	steps := tier.Size([]step{
		{3, now}, {0, now}, {1, now},
		{1, before}, {3, before}, // downgrades, while server 2 has never been upgraded
		{3, now}, {1, now}, {2, now},
	}, []step{
		{0, now}, {0, before}, // an immediate downgrade
		{3, now}, {0, now}, {4, now}, {1, now},
		{1, before}, {4, before}, // downgrades, while server 2 has never been upgraded
		{1, now}, {4, now}, {2, now},
		{0, now}, // a restart in the fully upgraded cluster
	})
	c := startCluster(t, lab.Options{Nodes: tier.Size(4, 5), Servers: 3, Binary: before, Plain: true, Secured: secured})
	c.startWorkloads()
	clients := c.startFailoverClients()
	for _, step := range steps {
		n, start := c.Nodes[step.node], time.Now()
		c.restart(n, step.binary)
		c.awaitMembers(c.Nodes)
		c.progress()
		clients.progress()
		t.Logf("restarted %s with %s in %v", n.Name, step.binary, time.Since(start).Round(time.Millisecond))
		if step.binary == now {
			c.awaitReady(n)
			c.checkProtocol(n, from)
			c.checkServices(n, from)
		}
	}
	clients.stop()
	c.checkHistories()
	clients.checkWrites()
}

// awaitReady waits until the shared client has reconnected to the restarted node n, and n
// has synced with its peers. Until then, calls fail at once, and n accepts services without
// checking the versions of the members.
func (c *cluster) awaitReady(n *lab.Node) {
	c.t.Helper()
	must(c.t, c.Await(c.ctx, []*lab.Node{n}, waitTimeout, "become ready", func(n *lab.Node) (bool, error) {
		at, err := n.Client(c.ctx)
		if err != nil {
			return false, err
		}
		st, err := at.Status(c.ctx)
		return err == nil && st.Ready, err
	}))
}

// checkProtocol checks that the status of an upgraded node reports the cluster's
// protocol version, and the members that hold it back.
func (c *cluster) checkProtocol(n *lab.Node, from release) {
	c.t.Helper()
	want, older := currentProtocol, []string(nil)
	for _, other := range c.Nodes {
		if other.Binary != n.Binary && from.protocol != currentProtocol {
			want, older = from.protocol, append(older, other.Name)
		}
	}
	at, err := n.Client(c.ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	st, err := at.Status(c.ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	if st.Speaks != want || !slices.Equal(st.Older, older) {
		c.t.Errorf("%s: the cluster speaks %s, and %q are older; want %s, %q", n.Name, st.Speaks, st.Older, want, older)
	}
}
