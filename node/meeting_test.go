package node_test

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

const absent = "error: not found"

func putDurable(t *testing.T, m *nodetest.Machine, keyspace, key string) {
	t.Helper()
	mustPut(t, open(t, m, keyspace), key, "v", &client.PutOptions{Durable: true})
}

// awaitValues waits until the machines have the wanted values of a keyspace, and checks that they
// still have them a while later.
func awaitValues(t *testing.T, keyspace string, want map[string]string, machines ...*nodetest.Machine) {
	t.Helper()
	check := func() error {
		for _, m := range machines {
			for key, v := range want {
				if got := value(open(t, m, keyspace), key); got != v {
					return fmt.Errorf("%s/%s at %s: got %q, want %q", keyspace, key, m.Name(), got, v)
				}
			}
		}
		return nil
	}
	nodetest.AwaitNil(t, check)
	nodetest.Settle(5 * time.Second)
	if err := check(); err != nil {
		t.Error(err)
	}
}

// Two nodes meet, and accept writes, before they meet the rest of the cluster. An empty node has
// never run, a stale one has missed the removal of two keyspaces, and a current one has not.
func TestPairMeetsBeforeTheRest(t *testing.T) {
	t.Parallel()
	kinds := []string{"empty", "stale", "current"}
	for _, first := range kinds {
		for _, second := range kinds {
			t.Run(first+" meets "+second, func(t *testing.T) {
				t.Parallel()
				nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) { testPair(t, cluster, [2]string{first, second}) })
			})
		}
	}
}

func testPair(t *testing.T, cluster *nodetest.Cluster, kinds [2]string) {
	rest := cluster.Start(node.Config{Name: "rest"})
	putDurable(t, rest, "reused", "removed")
	var pair []*nodetest.Machine
	for i, name := range []string{"x", "y"} {
		m := cluster.NewMachine(node.Config{Name: name, Join: []string{"rest:7950"}})
		if pair = append(pair, m); kinds[i] != "empty" {
			m.Start()
			nodetest.AwaitConverged(t, "reused", rest, m)
		}
	}
	nodetest.Settle(3 * time.Second)
	for i, m := range pair {
		m.Config.Join = []string{"rest:7950", "x:7950", "y:7950"}
		if kinds[i] == "stale" {
			m.Stop()
		}
	}
	mustRemove(t, rest.Node, "reused")
	putDurable(t, rest, "reused", "old")
	putDurable(t, rest, "unheard", "removed")
	mustRemove(t, rest.Node, "unheard")
	putDurable(t, rest, "plain", "old")
	nodetest.Settle(3 * time.Second)

	cluster.Net.Isolate("rest")
	want := map[string]map[string]string{"reused": {"removed": absent, "old": "v"}, "unheard": {"removed": absent}, "plain": {"old": "v"}}
	write := func(i int, key string) {
		for keyspace, values := range want {
			putDurable(t, pair[i], keyspace, key)
			values[key] = "v"
		}
	}
	if !pair[0].Running() {
		cluster.Net.Partition([]string{"rest"}, []string{"x"}, []string{"y"})
		pair[0].Start()
		write(0, "alone")
		cluster.Net.Heal()
		cluster.Net.Isolate("rest")
	}
	if !pair[1].Running() {
		pair[1].Start()
	}
	nodetest.Settle(15 * time.Second)
	nodetest.AwaitReady(t, pair...)
	write(0, "x")
	write(1, "y")
	for _, keyspace := range []string{"unheard", "plain"} {
		awaitValues(t, keyspace, map[string]string{"x": "v", "y": "v"}, pair...)
	}

	cluster.Net.Heal()
	for keyspace, values := range want {
		awaitValues(t, keyspace, values, rest, pair[0], pair[1])
	}
}

// stoppedFounder returns a stopped node whose keyspace "ks" was removed and reused.
func stoppedFounder(t *testing.T, cluster *nodetest.Cluster) *nodetest.Machine {
	t.Helper()
	old := cluster.Start(node.Config{Name: "old"})
	putDurable(t, old, "ks", "removed")
	mustRemove(t, old.Node, "ks")
	putDurable(t, old, "ks", "old")
	old.Stop()
	nodetest.Settle(time.Second)
	return old
}

// newPair returns a stopped node whose keyspace "ks" was removed and reused, and two new nodes
// that have each written their name to "ks" since. Only b has the stopped node as a seed.
func newPair(t *testing.T, cluster *nodetest.Cluster) (old, b, c *nodetest.Machine) {
	t.Helper()
	old = stoppedFounder(t, cluster)
	b = cluster.Start(node.Config{Name: "b", Join: []string{"old:7950", "c:7950"}})
	c = cluster.Start(node.Config{Name: "c", Join: []string{"b:7950"}})
	nodetest.AwaitReady(t, b, c)
	nodetest.Settle(time.Minute)
	putDurable(t, b, "ks", "b")
	awaitValues(t, "ks", map[string]string{"b": "v"}, c)
	putDurable(t, c, "ks", "c")
	awaitValues(t, "ks", map[string]string{"c": "v"}, b)
	return old, b, c
}

func TestWritesOfNewPairSurviveEarlierRemoval(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(t *testing.T, old, b, c *nodetest.Machine){
		"both running": func(*testing.T, *nodetest.Machine, *nodetest.Machine, *nodetest.Machine) {},
		"both crashed": func(t *testing.T, _, b, c *nodetest.Machine) {
			b.Crash()
			c.Crash()
			b.Start()
			c.Start()
			nodetest.Settle(time.Minute)
		},
		"one is down during the merge": func(t *testing.T, old, b, c *nodetest.Machine) {
			b.Stop()
			c.Restart()
			putDurable(t, c, "ks", "only at c")
			c.Crash()
			old.Start()
			b.Start()
			awaitValues(t, "ks", map[string]string{"b": "v", "c": "v"}, old)
			c.Start()
			awaitValues(t, "ks", map[string]string{"only at c": "v"}, old, b, c)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				old, b, c := newPair(t, cluster)
				if meanwhile(t, old, b, c); !old.Running() {
					old.Start()
				}
				awaitValues(t, "ks", map[string]string{"removed": absent, "old": "v", "b": "v", "c": "v"}, old, b, c)
				putDurable(t, c, "ks", "later")
				awaitValues(t, "ks", map[string]string{"later": "v", "c": "v"}, old, b, c)
			})
		})
	}
}

// Nothing tells these nodes that they are not the whole cluster.
func TestWritesOfVerifiedPairSurviveEarlierRemoval(t *testing.T) {
	t.Parallel()
	both := []string{"b:7950", "c:7950"}
	for name, join := range map[string]struct{ old, b, c []string }{
		"all seeds answer": {both, both, both},
		"one has no seeds": {b: []string{"old:7950", "c:7950"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				old := stoppedFounder(t, cluster)
				b := cluster.Start(node.Config{Name: "b", Join: join.b})
				c := cluster.Start(node.Config{Name: "c", Join: join.c})
				nodetest.AwaitReady(t, b, c)
				putDurable(t, b, "ks", "b")
				nodetest.Settle(20 * time.Second)
				putDurable(t, c, "ks", "c")
				old.Config.Join = join.old
				old.Start()
				nodetest.Settle(time.Minute)
				awaitValues(t, "ks", map[string]string{"removed": absent, "old": "v", "b": "v", "c": "v"}, old, b, c)

				must(0, node.WriteRemoval(old.Node, "ks"))
				nodetest.Settle(10 * time.Second)
				awaitValues(t, "ks", map[string]string{"b": absent, "c": absent}, old, b, c)
			})
		})
	}
}

func TestYoungClusterKeepsOneClaimPerKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines := cluster.Form(nodetest.Shape{Agents: 4})
		for _, m := range machines {
			putDurable(t, m, "ks", m.Name())
		}
		nodetest.Settle(time.Minute)
		if got := node.CountClaims(machines[0].Node, "ks"); got != 1 {
			t.Errorf("got %d claims, want 1", got)
		}
		must(0, node.WriteRemoval(machines[1].Node, "ks")) // leaves the claim, which must have no effect
		nodetest.Settle(time.Second)
		for _, m := range machines {
			if holds(t, m, "ks") {
				t.Errorf("%s still has the removed keyspace", m.Name())
			}
		}
	})
}

// The cluster restarts without one of its members, and so stays unverified.
func TestUnverifiedClusterClaimsOnlyWrites(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines := cluster.Form(nodetest.Shape{Agents: 4})
		nodetest.Settle(10 * time.Second)
		for _, m := range machines {
			m.Crash()
		}
		machines = machines[:3]
		for _, m := range machines {
			m.Start()
		}
		nodetest.AwaitReady(t, machines...)
		putDurable(t, machines[0], "ks", "early")
		for _, m := range machines {
			nodetest.Settle(10 * time.Second)
			m.Restart()
		}
		nodetest.Settle(10 * time.Second)
		if got := node.CountClaims(machines[0].Node, "ks"); got != 2 {
			t.Errorf("got %d claims, want those of the group and of the writer", got)
		}

		// A write that the removal has not seen survives it, but brings nothing else back.
		late := machines[2]
		late.Stop()
		mustRemove(t, machines[0].Node, "ks")
		cluster.Net.Isolate(late.Name())
		late.Start()
		putDurable(t, late, "ks", "late")
		cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		awaitValues(t, "ks", map[string]string{"early": absent, "late": "v"}, machines...)
	})
}

func TestClusterRegainsHistoryAfterOutage(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a"})
		b := cluster.Start(node.Config{Name: "b", Join: []string{"a:7950"}})
		c := cluster.Start(node.Config{Name: "c", Join: []string{"a:7950"}})
		nodetest.AwaitReady(t, a, b, c)
		cluster.Net.Partition([]string{"a"}, []string{"b"}, []string{"c"})
		nodetest.Settle(2 * time.Minute)
		cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		for _, m := range cluster.Machines() {
			if !node.Verified(m.Node) {
				t.Errorf("%s is unverified", m.Name())
			}
		}
	})
}

// A removal that follows the writes deletes them, also at a node that misses it.
func TestWritesOfNewPairStayRemoved(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(t *testing.T, old, b *nodetest.Machine){
		"before the merge": func(t *testing.T, old, b *nodetest.Machine) {
			mustRemove(t, b.Node, "ks")
			old.Start()
		},
		"after the merge": func(t *testing.T, old, b *nodetest.Machine) {
			old.Start()
			awaitValues(t, "ks", map[string]string{"c": "v"}, old)
			mustRemove(t, old.Node, "ks")
		},
		"by a version that knows no claims": func(t *testing.T, old, b *nodetest.Machine) {
			old.Start()
			awaitValues(t, "ks", map[string]string{"c": "v"}, old)
			must(0, node.WriteRemoval(old.Node, "ks"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				old, b, c := newPair(t, cluster)
				c.Stop()
				remove(t, old, b)
				nodetest.Settle(10 * time.Second)
				putDurable(t, b, "ks", "later")
				c.Start()
				awaitValues(t, "ks", map[string]string{"b": absent, "c": absent, "later": "v"}, old, b, c)
			})
		})
	}
}

// The node that sees its claim deleted must not take that for a reason to claim again.
func TestNewPairRemovesItsKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		old, b, c := newPair(t, cluster)
		must(0, node.DeleteClaims(b.Node, "ks")) // the first step of the removal arrives well before the second
		nodetest.Settle(5 * time.Second)
		must(0, node.WriteRemoval(b.Node, "ks"))
		nodetest.Settle(5 * time.Second)
		old.Start()
		awaitValues(t, "ks", map[string]string{"b": absent, "c": absent, "old": "v"}, old, b, c)
	})
}

// Nodes that had the history, and lose it in a partition, do not protect their earlier writes.
func TestCutOffPairKeepsNothingThatWasRemoved(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a"})
		putDurable(t, a, "ks", "a")
		b := cluster.Start(node.Config{Name: "b", Join: []string{"a:7950"}})
		c := cluster.Start(node.Config{Name: "c", Join: []string{"a:7950"}})
		nodetest.AwaitReady(t, a, b, c)
		putDurable(t, b, "ks", "b")
		nodetest.AwaitConverged(t, "ks", a, b, c)
		cluster.Net.Partition([]string{"a"}, []string{"b"}, []string{"c"})
		nodetest.Settle(2 * time.Minute)
		mustRemove(t, a.Node, "ks")
		putDurable(t, a, "ks", "later")
		cluster.Net.Heal()
		cluster.Net.Isolate("a")
		nodetest.Settle(time.Minute)
		cluster.Net.Heal()
		awaitValues(t, "ks", map[string]string{"a": absent, "b": absent, "later": "v"}, a, b, c)
	})
}

// The nodes that saw a keyspace being created do not wait for its creator.
func TestCreatorDiesBeforeAnySync(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := cluster.Form(nodetest.Shape{Agents: 3})
		nodetest.Settle(5 * time.Second)
		cluster.Net.SetDelay(testnet.Route{}, 100*time.Millisecond) // a sync takes longer than the news of the keyspace
		mustPut(t, open(t, nodes[0], "ks"), "k", "v", nil)
		nodetest.Settle(150 * time.Millisecond)
		nodes[0].Crash()
		if !holds(t, nodes[1], "ks") {
			t.Fatal("the news of the keyspace has not arrived")
		}
		awaitSynced(t, open(t, nodes[1], "ks"))
	})
}

// A server does not bootstrap at once if a node that it has reached is still looking for the cluster.
func TestBootstrapWaitsForTheSeedsOfOthers(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		old := cluster.Form(nodetest.Shape{Servers: 1})[0]
		cluster.CreateStrong("locks", 1)
		mustPut(t, open(t, old, "locks"), "k", "v", nil)
		cluster.Net.Isolate(old.Name())
		cluster.Start(node.Config{Name: "agent", Join: []string{old.Node.MeshAddr()}})
		s := cluster.Start(node.Config{Name: "s", Server: true, BootstrapServers: []string{"s"}, Join: []string{"agent:7950"}})
		nodetest.Settle(15 * time.Second)
		if err := s.Node.CreateKeyspace(within(t, 5*time.Second), client.KeyspaceSpec{Name: "second", Mode: string(client.ModeStrong)}); err == nil {
			t.Error("the server has created a second placement table")
		}
	})
}

func TestUnverifiedNodeNamesItsPendingSeed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var warnings atomic.Int32
		count := func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == "pending_seeds" && a.Value.String() == "old:7950" {
				warnings.Add(1)
			}
			return a
		}
		logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: count}))
		b := cluster.Start(node.Config{Name: "b", Join: []string{"old:7950", "c:7950"}, Logger: logger})
		c := cluster.Start(node.Config{Name: "c", Join: []string{"b:7950"}})
		nodetest.AwaitReady(t, b, c)
		if nodetest.Settle(2 * time.Minute); warnings.Load() != 1 {
			t.Errorf("got %d warnings, want 1", warnings.Load())
		}
	})
}

// The node had the history, so its write is not claimed.
func TestRemovalWarnsOfLaterWrites(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var late atomic.Int64
		count := func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == "late_values" {
				late.Store(a.Value.Int64())
			}
			return a
		}
		logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: count}))
		a := cluster.Start(node.Config{Name: "a"})
		b := cluster.Start(node.Config{Name: "b", Join: []string{"a:7950"}, Logger: logger})
		nodetest.AwaitReady(t, a, b)
		putDurable(t, b, "ks", "early")
		nodetest.Settle(5 * time.Second)
		cluster.Net.Isolate("b")
		mustRemove(t, a.Node, "ks")
		nodetest.Settle(time.Second)
		putDurable(t, b, "ks", "late")
		cluster.Net.Heal()
		if nodetest.Settle(time.Minute); late.Load() != 1 {
			t.Errorf("the node warns of %d values, want 1", late.Load())
		}
	})
}
