package fleettest

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// cutFromPeers separates m from the other nodes, but not from clients.
func cutFromPeers(c *nodetest.Cluster, m *nodetest.Machine) {
	c.Net.AddFilter(func(r testnet.Route, _ int) bool {
		return (r.From == m.Name()) != (r.To == m.Name()) && r.From != nodetest.ClientHost && r.To != nodetest.ClientHost
	})
}

func TestClientLeavesNodeWithoutQuorum(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]int{"server": 0, "agent": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
				c.CreateStrong("jobs", 3)
				cutOff, other := all[first], all[1]
				ctx, stop := context.WithCancel(t.Context())
				var leader sync.WaitGroup
				defer leader.Wait()
				defer stop()

				controller, reader := c.Dial(nil, cutOff, other), c.Dial(nil, cutOff, other)
				var leads atomic.Bool
				leader.Go(func() {
					_ = client.RunAsLeader(ctx, valueOf(controller.Strong(ctx, "jobs")), "e", nil, func(ctx context.Context, _ client.FencingToken) error {
						leads.Store(true)
						defer leads.Store(false)
						<-ctx.Done()
						return nil
					})
				})
				defer valueOf(controller.Hold(ctx, client.HoldEntry{Keyspace: "app", Key: "held"})).Close()
				jobs := client.NewMap(valueOf(reader.Keyspace(ctx, "jobs")), "", nil)
				defer jobs.Close()
				nodetest.Await(t, "there is a leader", leads.Load)

				cutFromPeers(c, cutOff)
				nodetest.Settle(45 * time.Second)
				valueOf(valueOf(other.Node.Keyspace(ctx, "jobs")).Put(ctx, "k", nil, nil))
				nodetest.Settle(time.Second)
				_, watched := jobs.Get("k")
				_, holdErr := valueOf(other.Node.Keyspace(ctx, "app")).Get(ctx, "held", nil)
				if !leads.Load() || !watched || holdErr != nil {
					t.Errorf("got leader %t, current map %t, held key: %v", leads.Load(), watched, holdErr)
				}
			})
		})
	}
}

func TestClientStaysIfNoNodeHasQuorum(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 2})
		c.CreateStrong("jobs", 1)
		cl := c.Dial(nil, all[1], all[2])
		jobs, addr := valueOf(cl.Strong(t.Context(), "jobs")), cl.Addr()
		all[0].Stop()
		for range 3 {
			if _, err := jobs.Get(t.Context(), "k", nil); err == nil || cl.Addr() != addr {
				t.Fatalf("without a server: got %v at %s, want an error at %s", err, cl.Addr(), addr)
			}
		}
		all[0].Start()
		nodetest.Settle(time.Minute)
		if cl.Addr() != addr {
			t.Errorf("after the outage: the client is at %s, want %s", cl.Addr(), addr)
		}
	})
}

// Two nodes that have lost their state cannot know that the keyspace is strong.
func TestMapOfStrongKeyspaceSurvivesNodeWithoutHistory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server := c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("jobs", 1)
		var workers []*nodetest.Machine
		for _, name := range []string{"w1", "w2"} {
			workers = append(workers, c.Start(node.Config{Name: name, Join: []string{"s1:7950", "w1:7950", "w2:7950"}, Durability: node.DurabilityMemory}))
		}
		nodetest.AwaitReady(t, c.Machines()...)
		m := client.NewMap(valueOf(workers[0].Client(nil).Keyspace(t.Context(), "jobs")), "", nil)
		defer m.Close()
		<-m.Synced()

		for _, machine := range append([]*nodetest.Machine{server}, workers...) {
			machine.Stop()
		}
		for _, w := range workers {
			w.Disk.Wipe()
			w.Start()
		}
		nodetest.Settle(time.Minute)
		server.Start()
		nodetest.AwaitReady(t, c.Machines()...)
		valueOf(valueOf(server.Node.Keyspace(t.Context(), "jobs")).Put(t.Context(), "k", nil, nil))
		nodetest.Await(t, "the map has the new key, or has ended", func() bool { return m.Len() == 1 || m.Err() != nil })
		if err := m.Err(); err != nil {
			t.Error(err)
		}
	})
}

func TestHoldStaysIfTheNewNodeRefusesIt(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		first := c.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
		second := c.Start(node.Config{Name: "second", Join: []string{"s1:7950"}, Keyspaces: []string{"other"}})
		nodetest.AwaitReady(t, c.Machines()...)
		c.CreateStrong("jobs", 1)
		cl := c.Dial(nil, first, second)
		h := valueOf(cl.Hold(t.Context(), client.HoldEntry{Keyspace: "app", Key: "held"}))
		defer h.Close()
		cutFromPeers(c, first)
		_, _ = valueOf(cl.Strong(t.Context(), "jobs")).Get(t.Context(), "k", nil) // starts the search
		nodetest.Await(t, "the client has moved", func() bool { return cl.Addr() == second.Node.APIAddr() })
		nodetest.Settle(20 * time.Second)
		if _, err := valueOf(first.Node.Keyspace(t.Context(), "app")).Get(t.Context(), "held", nil); err != nil || h.Err() != nil {
			t.Errorf("the key: %v; the hold: %v", err, h.Err())
		}
	})
}

// Each side of the partition has the quorum of one keyspace.
func TestClientDoesNotMoveBackAndForth(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("one", 1)
		c.CreateStrong("three", 3)
		leader := valueOf(all[0].Node.StrongInfo(t.Context(), "one")).Leader
		at := slices.IndexFunc(all, func(m *nodetest.Machine) bool { return m.Name() == leader })
		cl := c.Dial(&client.DialOptions{Timeout: 3 * time.Second}, all[at], all[(at+1)%3])
		cutFromPeers(c, all[at])
		moves, addr := 0, cl.Addr()
		for range 10 {
			for _, name := range []string{"one", "three"} {
				_, _ = valueOf(cl.Strong(t.Context(), name)).Get(t.Context(), "k", nil) // one of the two fails
				nodetest.Settle(6 * time.Second)
				if cl.Addr() != addr {
					moves, addr = moves+1, cl.Addr()
				}
			}
		}
		if moves != 1 {
			t.Errorf("the client has moved %d times, want once", moves)
		}
	})
}

func TestMapSurvivesServerThatIsBehindItsCursor(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("jobs", 3)
		first, behind := all[0], all[2]
		m := client.NewMap(valueOf(c.Dial(nil, first, behind).Keyspace(t.Context(), "jobs")), "", nil)
		defer m.Close()
		put := func(key string) {
			valueOf(valueOf(first.Node.Keyspace(t.Context(), "jobs")).Put(t.Context(), key, nil, nil))
			nodetest.Await(t, "the map has the key, or has ended", func() bool {
				_, found := m.Get(key)
				return found || m.Err() != nil
			})
		}
		behind.Stop()
		put("before")
		first.Stop()
		cutFromPeers(c, behind)
		behind.Start()
		nodetest.Settle(time.Minute)
		first.Start()
		nodetest.AwaitReady(t, all[:2]...)
		put("after")
		if err := m.Err(); err != nil {
			t.Error(err)
		}
	})
}
