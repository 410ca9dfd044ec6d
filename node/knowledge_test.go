package node_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// formWithoutSeeds forms a cluster whose keyspace "ks" has k=old, and whose nodes restart
// without Config.Join, as under systemd.
func formWithoutSeeds(t *testing.T, cluster *nodetest.Cluster, count int) []*nodetest.Machine {
	t.Helper()
	nodes := cluster.Form(nodetest.Shape{Agents: count})
	mustPut(t, open(t, nodes[0], "ks"), "k", "old", nil)
	nodetest.AwaitConverged(t, "ks", nodes...)
	nodetest.Settle(10 * time.Second)
	for _, m := range nodes {
		m.Config.Join = nil
	}
	return nodes
}

// waitReady returns how long the node took to become ready.
func waitReady(t *testing.T, m *nodetest.Machine) time.Duration {
	t.Helper()
	start := time.Now()
	if err := m.Node.WaitReady(within(t, time.Minute)); err != nil {
		t.Fatalf("%s: %v", m.Name(), err)
	}
	return time.Since(start)
}

func delayBetween(cluster *nodetest.Cluster, a, b *nodetest.Machine, d time.Duration) {
	cluster.Net.SetDelay(testnet.Route{From: a.Name(), To: b.Name()}, d)
	cluster.Net.SetDelay(testnet.Route{From: b.Name(), To: a.Name()}, d)
}

func wantValue(t *testing.T, m *nodetest.Machine, keyspace, key, want string) {
	t.Helper()
	if got := value(open(t, m, keyspace), key); got != want {
		t.Errorf("%s/%s at %s: got %q, want %q", keyspace, key, m.Name(), got, want)
	}
}

func TestReadyAfterRestartHasThePeersData(t *testing.T) {
	t.Parallel()
	for name, seeds := range map[string]bool{"with seeds": true, "with remembered members": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				nodes := formWithoutSeeds(t, cluster, 2)
				a, b := nodes[0], nodes[1]
				if seeds {
					b.Config.Join = []string{a.Node.MeshAddr()}
				}
				b.Stop()
				mustPut(t, open(t, a, "ks"), "k", "new", nil)
				mustPut(t, open(t, a, "ks"), "lease", "held", &client.PutOptions{Ephemeral: true})
				mustPut(t, open(t, a, "later"), "k", "new", nil)
				delayBetween(cluster, a, b, 50*time.Millisecond)
				b.Start()
				waitReady(t, b)
				if !holds(t, b, "later") {
					t.Error("ready without the keyspace that was created meanwhile")
				}
				wantValue(t, b, "ks", "k", "new")
				wantValue(t, b, "ks", "lease", "held")
				wantValue(t, b, "later", "k", "new")
			})
		})
	}
}

// Two nodes that missed the same write must not vouch for each other while a node that has it
// is about to answer.
func TestStalePeerDoesNotMakeReady(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := formWithoutSeeds(t, cluster, 3)
		current, stale := nodes[0], nodes[1:]
		for _, m := range stale {
			m.Stop()
			delayBetween(cluster, current, m, 100*time.Millisecond)
		}
		mustPut(t, open(t, current, "ks"), "k", "new", nil)
		for _, m := range stale {
			m.Start()
		}
		for _, m := range stale {
			waitReady(t, m)
			wantValue(t, m, "ks", "k", "new")
		}
	})
}

// Readiness needs no quorum: any two nodes that restart together merge their data.
func TestReadyAfterPowerCut(t *testing.T) {
	t.Parallel()
	for name, survivors := range map[string]int{"all return": 5, "a minority returns": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				nodes := formWithoutSeeds(t, cluster, 5)
				for _, m := range nodes[1:] {
					m.Stop()
				}
				mustPut(t, open(t, nodes[0], "ks"), "k", "new", nil)
				nodes[0].Stop()
				for _, m := range nodes[:survivors] {
					m.Start()
				}
				for _, m := range nodes[:survivors] {
					t.Logf("%s is ready after another %v", m.Name(), waitReady(t, m))
					wantValue(t, m, "ks", "k", "new")
				}
			})
		})
	}
}

func TestLoneSurvivorServesButIsNotReady(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := formWithoutSeeds(t, cluster, 2)
		a := nodes[0]
		a.Stop()
		nodes[1].Stop()
		a.Start()
		start := time.Now()
		wantValue(t, a, "ks", "k", "old")
		mustPut(t, open(t, a, "ks"), "own", "1", nil)
		skipToSynced(t, mustWatch(t, open(t, a, "ks"), "", nil))
		if d := time.Since(start); d > 100*time.Millisecond {
			t.Errorf("serving stored data took %v", d)
		}
		if _, err := open(t, a, "ks").Get(within(t, 200*time.Millisecond), "absent", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("get of an absent key with a short deadline: %v, want ErrNotFound", err)
		}

		err := a.Node.WaitReady(within(t, time.Minute))
		if err == nil || !strings.Contains(err.Error(), "(a2)") || !strings.Contains(err.Error(), "force-leave") {
			t.Fatalf("WaitReady: %v, want an error that names a2 and the fix", err)
		}
		if err := a.Node.ForceLeave(t.Context(), "a2"); err != nil {
			t.Fatal(err)
		}
		waitReady(t, a)
		a.Restart()
		if reasons := a.Node.NotReady(); len(reasons) > 0 {
			t.Errorf("the only member is not ready at once: %q", reasons)
		}
	})
}

func TestReadyAfterPartitionHasThePeersData(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := formWithoutSeeds(t, cluster, 3)
		b := nodes[2]
		cluster.Net.Isolate(b.Name())
		nodetest.Await(t, "the isolated node is not ready", func() bool { return len(b.Node.NotReady()) > 0 })
		wantValue(t, b, "ks", "k", "old")
		mustPut(t, open(t, nodes[0], "ks"), "k", "new", nil)
		cluster.Net.Heal()
		cluster.Net.SetDelay(testnet.Route{}, 100*time.Millisecond)
		waitReady(t, b)
		wantValue(t, b, "ks", "k", "new")
	})
}

// A keyspace whose other replicas have failed does not take the node out of service.
func TestReadyWithoutTheOtherHolders(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := cluster.Form(nodetest.Shape{Agents: 4, Configure: func(cfg *node.Config) {
			if cfg.Name == "a1" || cfg.Name == "a4" {
				cfg.Keyspaces = []string{"other"}
			}
		}})
		mustPut(t, open(t, nodes[1], "ks"), "k", "old", nil)
		nodetest.AwaitConverged(t, "ks", nodes[1:3]...)
		nodes[1].Stop()
		nodes[2].Stop()
		nodetest.Settle(time.Minute)
		nodes[1].Start()
		if d := waitReady(t, nodes[1]); d > 2*time.Second {
			t.Errorf("ready after %v, although the member list says that the other replica is down", d)
		}
		wantValue(t, nodes[1], "ks", "k", "old")
	})
}

// Even before it is ready, a restarted node does not deny a key that is about to arrive.
func TestAbsenceWaitsForTheSync(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := formWithoutSeeds(t, cluster, 2)
		a, b := nodes[0], nodes[1]
		delayBetween(cluster, a, b, 50*time.Millisecond)
		b.Stop()
		mustPut(t, open(t, a, "ks"), "get", "1", nil)
		b.Start()
		wantValue(t, b, "ks", "get", "1")

		b.Stop()
		mustPut(t, open(t, a, "ks"), "list/1", "1", nil)
		b.Start()
		count := 0
		for _, err := range open(t, b, "ks").List(t.Context(), "list/", nil) {
			if err != nil {
				t.Fatal(err)
			}
			count++
		}
		if count != 1 {
			t.Errorf("listed %d keys, want 1", count)
		}
	})
}

func TestReadWhileJoinOpensNoReplicaYet(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		b := formWithoutSeeds(t, cluster, 2)[1]
		handle, remote := open(t, b, "ks"), openAt(t, b.Client(nil), "ks")
		if err := b.Node.LeaveKeyspace(t.Context(), "ks", false); err != nil {
			t.Fatal(err)
		}
		if err := node.RecordJoin(b.Node, "ks"); err != nil {
			t.Fatal(err)
		}
		for _, ks := range []client.Keyspace{remote, handle} {
			if got := value(ks, "k"); got != "old" {
				t.Errorf("get: %s", got)
			}
		}
		if _, body := callHTTP(t, b, "GET", "/v1/keys/ks", ""); !strings.Contains(body, `"k"`) {
			t.Errorf("list: %q, want the key k", body)
		}
	})
}
