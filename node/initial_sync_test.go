package node_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// startEmbedded starts a node without a disk, an API listener or a log.
func startEmbedded(cluster *nodetest.Cluster, name string, seeds ...*nodetest.Machine) *nodetest.Machine {
	cfg := node.Config{Name: name, HTTP: "off", Logger: slog.New(slog.DiscardHandler)}
	for _, seed := range seeds {
		cfg.Join = append(cfg.Join, seed.Node.MeshAddr())
	}
	return startInMemory(cluster, cfg)
}

func mustUpdate(t *testing.T, ks client.Keyspace, changes ...client.Change) {
	t.Helper()
	if _, err := ks.Update(t.Context(), changes, nil); err != nil {
		t.Fatal(err)
	}
}

// putMany writes count keys under prefix.
func putMany(t *testing.T, ks client.Keyspace, prefix string, count, valueBytes int) {
	t.Helper()
	var batch []client.Change
	for i := range count {
		batch = append(batch, client.Change{Verb: client.VerbPut, Key: fmt.Sprint(prefix, i), Value: make([]byte, valueBytes)})
		if len(batch) == 500 || i == count-1 {
			mustUpdate(t, ks, batch...)
			batch = nil
		}
	}
}

// stallJoin returns a node a with the keyspace "ks", and a node b whose initial sync hangs
// until the network is healed. Small messages, such as forwarded reads, still pass.
func stallJoin(t *testing.T, cluster *nodetest.Cluster) (a, b *nodetest.Machine) {
	t.Helper()
	a = startEmbedded(cluster, "a")
	ks := open(t, a, "ks")
	putMany(t, ks, "ballast/", 4, 4000)
	mustUpdate(t, ks,
		client.Change{Verb: client.VerbPut, Key: "p/key", Value: []byte("old")},
		client.Change{Verb: client.VerbPut, Key: "other", Value: []byte("old")},
		client.Change{Verb: client.VerbSetAdd, Key: "set", Path: []string{"e"}},
		client.Change{Verb: client.VerbMapPut, Key: "map", Path: []string{"f"}, Value: []byte("old")},
		client.Change{Verb: client.VerbCounterAdd, Key: "counter", N: 5})
	cluster.Net.SetMTU(testnet.Route{From: "a", To: "b"}, 3000)
	b = startEmbedded(cluster, "b", a)
	nodetest.Await(t, "b forwards reads", func() bool { return value(open(t, b, "ks"), "ballast/none") == "error: not found" && holds(t, b, "ks") })
	if d := must(open(t, b, "ks").Digest(t.Context())); d.Entries > 0 {
		t.Fatalf("b has %d entries, so its initial sync does not hang", d.Entries)
	}
	return a, b
}

// A delete at a joining node removes the key, whether or not the node has served it.
func TestDeleteAtJoiningNode(t *testing.T) {
	t.Parallel()
	for i := range tier.Size(2, 1000) {
		nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
			a, b := stallJoin(t, cluster)
			ks := open(t, b, "ks")
			if i%2 == 0 {
				must(ks.Get(t.Context(), "p/key", nil))
			}
			time.AfterFunc(time.Duration(1+i)*time.Millisecond, cluster.Net.Heal)
			if d, err := ks.Delete(t.Context(), "p/key", nil); err != nil || !d.Deleted {
				t.Fatalf("join %d: Delete = %+v, %v", i, d, err)
			}
			nodetest.AwaitConverged(t, "ks", a, b)
			if v := value(open(t, a, "ks"), "p/key"); v != "error: not found" {
				t.Fatalf("join %d: the deleted key is %q", i, v)
			}
		})
	}
}

// Every write that removes or replaces acts on the values that the node has just served.
func TestWriteAtJoiningNodeActsOnServedValues(t *testing.T) {
	t.Parallel()
	update := func(c client.Change) func(*testing.T, client.Keyspace) {
		return func(t *testing.T, ks client.Keyspace) {
			must(ks.View(t.Context(), c.Key, nil))
			mustUpdate(t, ks, c)
		}
	}
	for name, tc := range map[string]struct {
		key   string
		write func(*testing.T, client.Keyspace)
		want  string // the expected value after the write, or "" if the key is gone
	}{
		"set removal":   {"set", update(client.Change{Verb: client.VerbSetRemove, Key: "set", Path: []string{"e"}}), ""},
		"map removal":   {"map", update(client.Change{Verb: client.VerbMapRemove, Key: "map", Path: []string{"f"}}), ""},
		"counter reset": {"counter", update(client.Change{Verb: client.VerbCounterReset, Key: "counter"}), "0"},
		"prefix":        {"p/key", func(t *testing.T, ks client.Keyspace) { must(client.DeletePrefix(t.Context(), ks, "p/")) }, ""},
		"put": {"p/key", func(t *testing.T, ks client.Keyspace) {
			must(ks.Get(t.Context(), "p/key", nil))
			mustPut(t, ks, "p/key", "new", nil)
		}, "new"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				a, b := stallJoin(t, cluster)
				time.AfterFunc(time.Second, cluster.Net.Heal)
				tc.write(t, open(t, b, "ks"))
				nodetest.AwaitConverged(t, "ks", a, b)
				e, err := open(t, a, "ks").Get(t.Context(), tc.key, &client.GetOptions{Siblings: true})
				got := string(e.Value)
				if errors.Is(err, client.ErrWrongType) {
					got = fmt.Sprint(must(open(t, a, "ks").View(t.Context(), tc.key, nil)).Number)
				}
				if got != tc.want || len(e.Siblings) > 0 {
					t.Errorf("%s is %q with %d siblings (%v), want %q", tc.key, got, len(e.Siblings), err, tc.want)
				}
			})
		})
	}
}

// While the initial sync hangs, only writes that depend on the missing data are refused.
// Once the node is isolated, only the removal of a key that it has served is.
func TestWritesWhileJoinIsStuck(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, b := stallJoin(t, cluster)
		ks := open(t, b, "ks")
		must(ks.Get(t.Context(), "p/key", nil))
		start := time.Now()
		mustPut(t, ks, "fresh", "v", nil)
		if waited := time.Since(start); waited > 0 {
			t.Errorf("a put of a key that was not read waited %v", waited)
		}
		if _, err := ks.Delete(within(t, time.Second), "other", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Delete = %v, want ErrJoining", err)
		}
		if _, err := ks.Put(within(t, time.Second), "p/key", nil, nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Put of a served key = %v, want ErrJoining", err)
		}

		cluster.Net.Isolate("b")
		nodetest.Settle(2 * time.Minute)
		start = time.Now()
		if _, err := ks.Delete(t.Context(), "p/key", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("isolated: Delete of a served key = %v, want ErrJoining", err)
		}
		mustPut(t, ks, "p/key", "new", nil)
		if d, err := ks.Delete(t.Context(), "fresh", nil); err != nil || !d.Deleted {
			t.Errorf("isolated: Delete of the node's own key = %+v, %v", d, err)
		}
		if waited := time.Since(start); waited > 0 {
			t.Errorf("isolated: the writes waited %v", waited)
		}
	})
}

// A Map at an embedded node that has just started is complete when it reports Synced,
// also if another empty node joins at the same time.
func TestMapAtJoiningNodeIsCompleteWhenSynced(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(tier.Seed(t), 0))
	for i := range tier.Size(6, 1000) {
		nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
			a := startEmbedded(cluster, "a")
			keys := 1 + random.IntN(300)
			putMany(t, open(t, a, "peers"), "p/", keys, 8)
			cluster.Net.SetDelay(testnet.Route{From: "a"}, time.Duration(random.IntN(100))*time.Duration(i%3)*time.Millisecond)
			joiners := []*nodetest.Machine{startEmbedded(cluster, "b", a)}
			if i%2 == 1 {
				joiners = append(joiners, startEmbedded(cluster, "c", a))
			}
			ks := open(t, joiners[random.IntN(len(joiners))], "peers")
			value(ks, "p/0")
			m := client.NewMap(ks, "p/", nil)
			defer m.Close()
			<-m.Synced()
			if _, stale := m.Stale(); m.Len() != keys || stale {
				t.Fatalf("join %d: synced with %d of %d keys, stale: %v", i, m.Len(), keys, stale)
			}
		})
	}
}

// joinWithoutReplica isolates the node a, which has the only replica of "ks" with one key.
// It returns two other nodes, which have then joined the keyspace.
func joinWithoutReplica(t *testing.T, cluster *nodetest.Cluster) (joiners []*nodetest.Machine) {
	t.Helper()
	a := startEmbedded(cluster, "a")
	mustPut(t, open(t, a, "ks"), "k", "v", nil)
	for _, name := range []string{"b", "c"} {
		joiners = append(joiners, startInMemory(cluster, node.Config{Name: name, Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"none"}}))
	}
	nodetest.AwaitReady(t, a, joiners[0], joiners[1])
	cluster.Net.Isolate("a")
	for _, m := range joiners {
		mustJoin(t, m, "ks")
	}
	return joiners
}

// Two empty replicas are equal, which must not complete their initial sync.
func TestJoinersDoNotCompleteEachOther(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		joiners := joinWithoutReplica(t, cluster)
		m := client.NewMap(open(t, joiners[0], "ks"), "", nil)
		defer m.Close()
		nodetest.Settle(time.Minute)
		select {
		case <-m.Synced():
			t.Fatalf("synced with %d keys while the only complete replica is unreachable", m.Len())
		default:
		}
		if !slices.ContainsFunc(statusOf(t, joiners[0]).Keyspaces, func(k client.KeyspaceStatus) bool { return k.Name == "ks" && k.Joining }) {
			t.Error("the status does not report the keyspace as joining")
		}
		mustPut(t, open(t, joiners[0], "ks"), "own", "v", nil)
		must(open(t, joiners[0], "ks").Delete(t.Context(), "own", nil))
		cluster.Net.Heal()
		<-m.Synced()
		if m.Len() != 1 {
			t.Errorf("synced with %d keys, want 1", m.Len())
		}
	})
}

// After a partition, the only complete replica is reported alive before its link is back.
// The time for which it was failed must not count as time spent waiting for its data.
func TestJoinersWaitForReturningReplica(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		joiners := joinWithoutReplica(t, cluster)
		nodetest.Settle(2 * time.Minute)
		cluster.Net.SetDelay(testnet.Route{From: "a"}, 400*time.Millisecond) // a link takes several round trips
		cluster.Net.Heal()
		if got := awaitSynced(t, open(t, joiners[0], "ks")).Len(); got != 1 {
			t.Errorf("synced with %d keys, want 1", got)
		}
	})
}

// A node that cannot reach its seed works alone, and its Map is stale until it has the
// cluster's data.
func TestMapIsStaleUntilTheClusterIsReached(t *testing.T) {
	t.Parallel()
	for name, writes := range map[string]bool{"reader": false, "writer": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				a := startEmbedded(cluster, "a")
				putMany(t, open(t, a, "ks"), "p/", 50, 8)
				cluster.Net.Isolate("a")
				ks := open(t, startEmbedded(cluster, "b", a), "ks")
				if writes {
					mustPut(t, ks, "own", "v", nil)
				}
				m := client.NewMap(ks, "p/", nil)
				defer m.Close()
				<-m.Synced()
				nodetest.Settle(time.Second)
				cluster.Net.Heal()
				nodetest.Await(t, "the map is not stale", func() bool { _, stale := m.Stale(); return !stale })
				if m.Len() != 50 {
					t.Errorf("the map is not stale with %d of 50 keys", m.Len())
				}
			})
		})
	}
}

// A node that returns after a bulk delete is not ready while it holds the deleted keys.
// It serves all the while.
func TestNotReadyWhileHoldingDeletedKeys(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		a, b := nodes[0], nodes[1]
		putMany(t, open(t, a, "ks"), "p/", 1200, 1)
		nodetest.AwaitConverged(t, "ks", a, b)
		b.Stop()
		must(client.DeletePrefix(t.Context(), open(t, a, "ks"), "p/"))
		b.Start()
		ks := open(t, b, "ks")
		explained := false
		nodetest.Await(t, "b is ready", func() bool {
			mustPut(t, ks, "own", "v", nil)
			reasons := strings.Join(b.Node.NotReady(), "; ")
			explained = explained || strings.Contains(reasons, "1200 values that a peer has deleted")
			return reasons == ""
		})
		if v := value(ks, "p/7"); v != "error: not found" || !explained {
			t.Errorf("b is ready and a deleted key is %q; it gave the reason: %v", v, explained)
		}
	})
}

// awaitSynced returns a Map of ks that has reported Synced.
func awaitSynced(t *testing.T, ks client.Keyspace) *client.Map {
	t.Helper()
	m := client.NewMap(ks, "", nil)
	t.Cleanup(func() { m.Close() })
	select {
	case <-m.Synced():
	case <-time.After(time.Minute):
		t.Fatalf("the map of %s is not synced after a minute", ks.Name())
	}
	return m
}

// After a restart of the whole cluster, a node that stays down does not block keyspaces
// of which it cannot have more than the others.
func TestRestartWithOneNodeDown(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		nodetest.AwaitReady(t, nodes...)
		mustPut(t, open(t, nodes[0], "old"), "k", "v", nil)
		nodetest.AwaitConverged(t, "old", nodes...)
		nodetest.Settle(2 * time.Second)
		for _, m := range nodes {
			m.Stop()
		}
		nodes[1].Start()
		mustPut(t, open(t, nodes[1], "new"), "k", "v", nil) // before it has reached its seed
		nodes[0].Start()
		nodetest.AwaitReady(t, nodes[:2]...)
		for _, m := range nodes[:2] {
			for _, name := range []string{"old", "new"} {
				if got := awaitSynced(t, open(t, m, name)).Len(); got != 1 {
					t.Errorf("%s has %d keys of %s, want 1", m.Name(), got, name)
				}
			}
		}
	})
}

// Two new nodes that reach each other first do not yet know the cluster's keyspaces.
func TestMapIsStaleWhileJoinersKnowOnlyEachOther(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startEmbedded(cluster, "a")
		mustPut(t, open(t, a, "ks"), "k", "v", nil)
		cluster.Net.SetDelay(testnet.Route{From: "a"}, 200*time.Millisecond)
		b := startEmbedded(cluster, "b", a)
		m := awaitSynced(t, open(t, startEmbedded(cluster, "c", b, a), "ks"))
		nodetest.Await(t, "the map is not stale", func() bool { _, stale := m.Stale(); return !stale })
		if m.Len() != 1 {
			t.Errorf("the map is synced and not stale with %d keys, want 1", m.Len())
		}
	})
}

// A keyspace that a new node has created alone stays incomplete while the only node with
// older data under that name is down.
func TestProvisionalKeyspaceWaitsForFailedReplica(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startEmbedded(cluster, "a")
		mustPut(t, open(t, a, "ks"), "k", "v", nil)
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		nodetest.AwaitReady(t, a, b)
		a.Stop()
		cluster.Net.Isolate("b")
		ks := open(t, startEmbedded(cluster, "c", b), "ks")
		mustPut(t, ks, "own", "v", nil)
		m := awaitSynced(t, ks)
		cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		if _, stale := m.Stale(); !stale {
			t.Error("the map is not stale, although it lacks the data of a")
		}
	})
}

// A replica that was complete before a restart is complete after it, even if the keyspace
// was never written and another holder stays down.
func TestUnwrittenKeyspaceIsCompleteAfterRestart(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		nodetest.AwaitReady(t, nodes...)
		if err := nodes[0].Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "empty"}); err != nil {
			t.Fatal(err)
		}
		for _, m := range nodes {
			nodetest.Await(t, m.Name()+" holds the keyspace", func() bool { return holds(t, m, "empty") })
			awaitSynced(t, open(t, m, "empty")).Close()
		}
		for _, m := range nodes {
			m.Stop()
		}
		// Each node runs alone, so that the creator cannot complete the replica that joined.
		for _, m := range nodes[:2] {
			m.Start()
			ks := open(t, m, "empty")
			synced := awaitSynced(t, ks)
			if _, stale := synced.Stale(); !stale {
				t.Errorf("%s: the map is not stale, although the node has reached no peer", m.Name())
			}
			synced.Close()
			if slices.ContainsFunc(must(m.Node.Status(t.Context())).Keyspaces, func(k client.KeyspaceStatus) bool { return k.Joining }) {
				t.Errorf("%s: a replica is incomplete", m.Name())
			}
			if _, err := ks.Get(t.Context(), "missing", nil); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("%s: Get = %v, want ErrNotFound", m.Name(), err)
			}
			for e, err := range ks.List(t.Context(), "", nil) {
				t.Errorf("%s: List yields %q, %v, want nothing", m.Name(), e.Key, err)
			}
			m.Stop()
		}
	})
}

// joinAfterReplicaStopped returns a stopped node a, which has the only replica of "ks" with
// the key "k", and a node b that has joined the keyspace since. Both have a disk.
func joinAfterReplicaStopped(t *testing.T, cluster *nodetest.Cluster) (a, b *nodetest.Machine) {
	t.Helper()
	a = cluster.Start(node.Config{Name: "a"})
	mustPut(t, open(t, a, "ks"), "k", "v", nil)
	b = cluster.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"none"}})
	nodetest.AwaitReady(t, a, b)
	nodetest.Settle(2 * time.Second)
	a.Stop()
	mustJoin(t, b, "ks")
	return a, b
}

// A replica that has received nothing is still joining after a restart, and its node warns
// for as long as the only complete replica is down.
func TestCutOffSyncSurvivesRestartAndWarns(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a, b := joinAfterReplicaStopped(t, cluster)
		b.Restart()
		warns := func() bool { return hasWarningWith(b, "keyspace ks: the initial sync") }
		nodetest.Settle(30 * time.Second)
		if _, err := open(t, b, "ks").Get(t.Context(), "k", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Get = %v, want ErrJoining", err)
		}
		if warns() {
			t.Error("b warns after less than a minute")
		}
		nodetest.Settle(time.Minute)
		if !warns() {
			t.Errorf("b does not warn of the keyspace: %q", b.Node.Warnings())
		}
		a.Start()
		awaitSynced(t, open(t, b, "ks"))
		if warns() {
			t.Error("b still warns after the initial sync")
		}
	})
}

// Once the only complete replica is removed, the initial sync ends. It does not wait for a
// replica that was waiting too and has failed since, because a fleet always has such members.
func TestInitialSyncIgnoresLaterFailures(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a, b := joinAfterReplicaStopped(t, cluster)
		cluster.Start(node.Config{Name: "c", Join: []string{b.Node.MeshAddr()}})
		d := cluster.Start(node.Config{Name: "d", Join: []string{b.Node.MeshAddr()}})
		nodetest.Settle(time.Minute)
		d.Crash()
		nodetest.Settle(time.Minute)
		if _, err := open(t, b, "ks").Get(t.Context(), "k", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Get while a may return = %v, want ErrJoining", err)
		}
		if err := b.Node.ForceLeave(t.Context(), a.Name()); err != nil {
			t.Fatal(err)
		}
		awaitSynced(t, open(t, b, "ks"))
	})
}

// A replica that was waiting too, but has since received the data, is awaited if it fails.
func TestInitialSyncAwaitsLaterSource(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a"})
		mustPut(t, open(t, a, "ks"), "k", strings.Repeat("v", 60_000), nil)
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		nodetest.AwaitReady(t, a, b)
		nodetest.Settle(2 * time.Second)
		a.Stop()
		mustJoin(t, b, "ks")
		c := cluster.Start(node.Config{Name: "c", Join: []string{b.Node.MeshAddr()}})
		nodetest.Settle(time.Minute)

		cluster.Net.SetMTU(testnet.Route{To: "b"}, 9000) // the value reaches only c
		a.Start()
		awaitSynced(t, open(t, c, "ks"))
		nodetest.Settle(time.Second)
		a.Crash()
		c.Crash()
		nodetest.Settle(time.Minute)
		if err := b.Node.ForceLeave(t.Context(), a.Name()); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Minute)
		if _, err := open(t, b, "ks").Get(t.Context(), "k", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Get while c may return = %v, want ErrJoining", err)
		}
	})
}

// A replica that has stored only its own writes is still joining after a restart. Once its
// initial sync has finished, it is complete after the next restart.
func TestJoiningReplicaWithOwnWritesSurvivesRestart(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a, b := joinAfterReplicaStopped(t, cluster)
		mustPut(t, open(t, b, "ks"), "own", "v", &client.PutOptions{Durable: true})
		b.Restart()
		nodetest.Settle(30 * time.Second)
		if _, err := open(t, b, "ks").Get(t.Context(), "k", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Get before the initial sync = %v, want ErrJoining", err)
		}
		a.Start()
		if got := awaitSynced(t, open(t, b, "ks")).Len(); got != 2 {
			t.Errorf("synced with %d keys, want 2", got)
		}
		a.Stop()
		b.Restart()
		if _, err := open(t, b, "ks").Get(t.Context(), "missing", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("Get after the initial sync = %v, want ErrNotFound", err)
		}
	})
}
