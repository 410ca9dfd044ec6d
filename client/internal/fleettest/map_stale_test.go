package fleettest

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A replica can sync before the member list, without which the peers' ephemeral keys are hidden.
func TestMapOfStartingNodeIsStaleWithoutEphemeralKeys(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		seed := c.Form(nodetest.Shape{Agents: 3})[0]
		valueOf(valueOf(seed.Node.Keyspace(t.Context(), "routes")).Put(t.Context(), "peer", nil, &client.PutOptions{Ephemeral: true}))
		m := c.Start(node.Config{Name: "new", Join: []string{seed.JoinAddr(false)}, Durability: node.DurabilityMemory})
		for _, outage := range []time.Duration{0, time.Second, 3 * time.Second, 8 * time.Second} {
			nodetest.Settle(20 * time.Second)
			m.Stop()
			c.Net.Isolate("new")
			time.AfterFunc(outage, c.Net.Heal)
			m.Start()
			ks := valueOf(open(m).Keyspace(t.Context(), "routes"))
			routes := client.NewMap(ks, "", nil)
			valueOf(ks.Put(t.Context(), "own", nil, &client.PutOptions{Ephemeral: true}))
			for began, stale := time.Now(), true; stale; nodetest.Settle(5 * time.Millisecond) {
				_, found := routes.Get("peer")
				if _, stale = routes.Stale(); !stale && !found || time.Since(began) > time.Minute {
					t.Fatalf("%v after an outage of %v: got stale = %v, found = %v", time.Since(began), outage, stale, found)
				}
			}
			routes.Close()
		}
	})
}

// A write at a node that has not reached its cluster creates an eventual keyspace, whose name may turn out to be strong.
func TestMapFollowsNameToStrongKeyspace(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		seed := c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("routes", 1)
		valueOf(valueOf(seed.Node.Keyspace(t.Context(), "routes")).Put(t.Context(), "strong", nil, nil))
		c.Net.Isolate("new")
		e := open(c.Start(node.Config{Name: "new", Join: []string{seed.JoinAddr(false)}}))
		ks := valueOf(e.Keyspace(t.Context(), "routes"))
		routes := client.NewMap(ks, "", nil)
		defer routes.Close()
		nodetest.Settle(7 * time.Second)
		valueOf(ks.Put(t.Context(), "eventual", nil, nil))
		hasOnly := func(m *client.Map, key string) func() bool {
			return func() bool { _, found := m.Get(key); return found && m.Len() == 1 }
		}
		nodetest.Await(t, "the map has the node's own write", hasOnly(routes, "eventual"))

		c.Net.Heal()
		nodetest.Await(t, "the map has the strong keyspace", hasOnly(routes, "strong"))
		shadowed := client.NewMap(valueOf(e.Keyspace(t.Context(), "routes"+client.EventualSuffix)), "", nil)
		defer shadowed.Close()
		nodetest.Await(t, "a map of the suffixed name has the eventual keyspace", hasOnly(shadowed, "eventual"))
	})
}

func TestDialedMapIsStaleInSecuredCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: 2, Secured: true})
		valueOf(valueOf(machines[0].Node.Keyspace(t.Context(), "routes")).Put(t.Context(), "peer", nil, &client.PutOptions{Ephemeral: true}))
		dialed := machines[1].Client(&client.DialOptions{AccessToken: machines[0].AdminToken()})
		routes := client.NewMap(valueOf(dialed.Keyspace(t.Context(), "routes")), "", nil)
		defer routes.Close()
		isCurrent := func() bool { _, stale := routes.Stale(); return routes.Len() == 1 && !stale }
		nodetest.Await(t, "the map is current", isCurrent)

		c.Net.Isolate(machines[1].Name())
		nodetest.Await(t, "the peer's key is hidden", func() bool { return routes.Len() == 0 })
		if _, stale := routes.Stale(); !stale {
			t.Error("the map is not stale")
		}
		c.Net.Heal()
		nodetest.Await(t, "the map is current again", isCurrent)
	})
}

// The other side of a partition may create the keyspace.
func TestMapOfMissingKeyspaceIsStaleWhileCutOff(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 3})
		nodetest.Settle(20 * time.Second)
		routes := client.NewMap(valueOf(open(machines[1]).Keyspace(t.Context(), "routes")), "", nil)
		defer routes.Close()
		isStale := func() bool { _, stale := routes.Stale(); return stale }
		nodetest.Await(t, "the map is current", func() bool { return !isStale() })

		c.Net.Isolate(machines[1].Name())
		valueOf(valueOf(machines[0].Node.Keyspace(t.Context(), "routes")).Put(t.Context(), "peer", nil, nil))
		if took := nodetest.Await(t, "the map is stale", isStale); took > 6*time.Second {
			t.Errorf("the map became stale after %v", took)
		}
		time.AfterFunc(time.Minute, c.Net.Heal)
		nodetest.Await(t, "the map is current again", func() bool { return !isStale() })
		if routes.Len() != 1 {
			t.Error("the map is not stale, but lacks the key")
		}
	})
}

// Without a disk and seeds, a restarted node is a new cluster until one of its former peers dials it.
func TestMapOfForgetfulFirstNode(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		first := c.Start(node.Config{Name: "first", Durability: node.DurabilityMemory})
		for _, name := range []string{"b", "c"} {
			c.Start(node.Config{Name: name, Join: []string{first.JoinAddr(false)}})
		}
		nodetest.AwaitReady(t, c.Machines()...)
		valueOf(valueOf(first.Node.Keyspace(t.Context(), "routes")).Put(t.Context(), "key", nil, nil))
		nodetest.AwaitConverged(t, "routes", c.Machines()...)
		first.Crash()
		c.Net.Isolate("first")
		first.Start()
		routes := client.NewMap(valueOf(open(first).Keyspace(t.Context(), "routes")), "", nil)
		defer routes.Close()
		nodetest.Settle(time.Second)
		if _, stale := routes.Stale(); stale || routes.Len() != 0 {
			t.Errorf("as a cluster of one: got stale = %v and %d keys, want a current, empty map", stale, routes.Len())
		}
		c.Net.Heal()
		c.Net.SetDelay(testnet.Route{}, 50*time.Millisecond)
		nodetest.Await(t, "the peers have dialed the node", func() bool { return len(valueOf(first.Node.Members(t.Context()))) > 1 })
		if took := nodetest.Await(t, "the map has the cluster's key", func() bool { return routes.Len() == 1 }); took > 2*time.Second {
			t.Errorf("the key arrived %v after the peers", took)
		}
	})
}
