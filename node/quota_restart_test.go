package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// createBounded creates a counter with the bound 0, and gives each node a quota of 10.
func createBounded(t *testing.T, nodes []*nodetest.Machine) {
	t.Helper()
	counter := client.BoundedOf(open(t, nodes[0], "k"), "b")
	if _, err := counter.Create(t.Context(), 0, int64(10*len(nodes))); err != nil {
		t.Fatal(err)
	}
	nodetest.AwaitConverged(t, "k", nodes...)
	for _, m := range nodes[1:] {
		if _, err := counter.Transfer(t.Context(), m.Name(), 10); err != nil {
			t.Fatal(err)
		}
	}
	nodetest.AwaitConverged(t, "k", nodes...)
}

// totalQuota returns how much the nodes together may subtract from the counter of createBounded.
func totalQuota(t *testing.T, nodes ...*nodetest.Machine) (total int64) {
	t.Helper()
	for _, m := range nodes {
		v, err := client.BoundedOf(open(t, m, "k"), "b").View(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		total += v.Rights
	}
	return total
}

func TestQuotaSurvivesRestartOfAllNodes(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"one node": 1, "three nodes": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				nodes := c.Form(nodetest.Shape{Agents: size})
				createBounded(t, nodes)
				for round := range 3 {
					var stopping sync.WaitGroup
					for _, m := range nodes {
						stopping.Go(m.Stop)
					}
					stopping.Wait()
					nodes[0].Start() // a run that cannot catch up passes the quota on
					nodes[0].Stop()
					for _, m := range nodes {
						m.Start()
					}
					nodetest.AwaitReady(t, nodes...)
					if size > 1 {
						nodetest.Settle(20 * time.Second)
					}
					if got := totalQuota(t, nodes...); got != int64(10*size) {
						t.Fatalf("after restart %d: got a quota of %d, want %d", round+1, got, 10*size)
					}
				}
			})
		})
	}
}

// A node that returns from an old copy of its disk must not get quota that it has since used.
func TestQuotaIsInheritedOnce(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 2})
		m, peer := nodes[0], nodes[1]
		createBounded(t, nodes)
		peer.Stop()
		m.Stop()
		old := m.Disk.Snapshot()
		m.Start()
		peer.Start()
		nodetest.Await(t, "the quota is back", func() bool { return totalQuota(t, m) == 20 })
		if _, err := client.BoundedOf(open(t, m, "k"), "b").Add(t.Context(), -20); err != nil {
			t.Fatal(err)
		}
		nodetest.AwaitConverged(t, "k", nodes...)

		m.Stop()
		m.Disk.RollBack(old)
		c.Net.Isolate(m.Name())
		m.Start()
		nodetest.Settle(time.Minute)
		if got := totalQuota(t, m); got != 0 {
			t.Errorf("while cut off: got a quota of %d, want 0", got)
		}
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		if got := totalQuota(t, nodes...); got != 0 {
			t.Errorf("after catching up: got a quota of %d, want 0", got)
		}
	})
}

func TestCopyOfDiskInheritsNoQuota(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 2})
		m, peer := nodes[0], nodes[1]
		createBounded(t, nodes)
		peer.Stop()
		m.Stop()
		clone := c.NewMachine(node.Config{Name: "clone", Join: []string{"a1:7950", "a2:7950"}})
		clone.Disk.RollBack(m.Disk.Snapshot())
		peer.Start()
		m.Start()
		clone.Start()
		nodetest.Settle(time.Minute)
		if got := totalQuota(t, m); got != 20 || totalQuota(t, clone) != 0 {
			t.Errorf("got a quota of %d, and %d at the copy, want 20 and 0", got, totalQuota(t, clone))
		}
	})
}

// The disk might be an old copy, and only the replica that is down would know.
func TestQuotaWaitsForAllReplicas(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 3})
		m, last, other := nodes[0], nodes[1], nodes[2]
		c.Start(node.Config{Name: "rest", Join: []string{"a1:7950", "a2:7950", "a3:7950"}, Keyspaces: []string{"other"}})
		nodetest.AwaitReady(t, c.Machines()...)
		createBounded(t, nodes)
		for _, stopped := range []*nodetest.Machine{last, other, m} {
			stopped.Stop()
			nodetest.Settle(5 * time.Second)
		}
		m.Start()
		other.Start()
		nodetest.Settle(time.Minute)
		if got := totalQuota(t, m); got != 0 {
			t.Errorf("while a replica is down: got a quota of %d, want 0", got)
		}
		last.Start()
		nodetest.Await(t, "the quota is back", func() bool { return totalQuota(t, m) == 30 })
	})
}

// subtract subtracts n from the counter of createBounded.
func subtract(t *testing.T, m *nodetest.Machine, n int64) {
	t.Helper()
	if _, err := client.BoundedOf(open(t, m, "k"), "b").Add(t.Context(), -n); err != nil {
		t.Fatal(err)
	}
}

// wantQuota checks the quota of m after ample time to inherit.
func wantQuota(t *testing.T, when string, m *nodetest.Machine, want int64) {
	t.Helper()
	nodetest.Settle(time.Minute)
	if got := totalQuota(t, m); got != want {
		t.Errorf("%s: got a quota of %d, want %d", when, got, want)
	}
}

func forceLeave(t *testing.T, at *nodetest.Machine, name string) {
	t.Helper()
	nodetest.AwaitNil(t, func() error { return at.Node.ForceLeave(t.Context(), name) })
}

// A removed node that is only cut off keeps subtracting. It gets the rest of its quota when it returns.
func TestQuotaStaysWithRemovedNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 3})
		m := nodes[2]
		createBounded(t, nodes)
		c.Net.Isolate(m.Name())
		nodetest.Settle(30 * time.Second)
		forceLeave(t, nodes[0], m.Name())
		nodetest.Settle(5 * time.Minute)
		subtract(t, m, 4)
		c.Net.Heal()
		nodetest.AwaitReady(t, nodes...)
		wantQuota(t, "after its return", m, 6)
		if got := totalQuota(t, nodes...); got != 26 {
			t.Errorf("got a total quota of %d, want 26", got)
		}
	})
}

func TestQuotaTransferredToRestartedNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 2})
		m, peer := nodes[0], nodes[1]
		createBounded(t, nodes)
		nodetest.Settle(time.Second)
		c.Net.Isolate(m.Name())
		if _, err := client.BoundedOf(open(t, peer, "k"), "b").Transfer(t.Context(), m.Name(), 5); err != nil {
			t.Fatal(err)
		}
		m.Restart()
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		if got := totalQuota(t, nodes...); got != 20 {
			t.Errorf("got a total quota of %d, want 20", got)
		}
	})
}

// After any restarts and partitions, the quota that the nodes have in the end is what the clients have not subtracted.
func TestQuotaIsConserved(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				rng := rand.New(rand.NewPCG(seed, 0))
				nodes := c.Form(nodetest.Shape{Agents: 3})
				createBounded(t, nodes)
				left := int64(30)
				for range 30 {
					nodetest.Settle(time.Second + time.Duration(rng.IntN(8000))*time.Millisecond)
					m := nodes[rng.IntN(len(nodes))]
					counter := client.BoundedOf(open(t, m, "k"), "b")
					var err error
					switch rng.IntN(8) {
					case 0, 1, 2:
						m.Restart()
					case 3:
						c.Net.Isolate(m.Name())
					case 4:
						c.Net.Heal()
					case 5:
						if to := nodes[rng.IntN(len(nodes))]; to != m {
							_, err = counter.Transfer(t.Context(), to.Name(), 2)
						}
					default:
						if _, err = counter.Add(t.Context(), -2); err == nil {
							left -= 2
						}
					}
					if err != nil && !errors.Is(err, client.ErrRights) && !errors.Is(err, client.ErrNotFound) {
						t.Fatal(err)
					}
					if got := totalQuota(t, nodes...); got > left {
						t.Fatalf("got a quota of %d, but only %d is left", got, left)
					}
				}
				c.Net.Heal()
				nodetest.Await(t, "all quota is back", func() bool { return totalQuota(t, nodes...) == left })
			})
		})
	}
}
