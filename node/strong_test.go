package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/internal/forward"
)

func TestStrongKeyspaceFromEveryNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "locks")
		nodes := append(servers, agent)
		for _, n := range nodes {
			ks := openStrong(t, n.Node, "locks")
			v, err := ks.Put(ctx, "key", []byte(n.Name()), nil)
			if err != nil {
				t.Fatalf("put at %s: %v", n.Name(), err)
			}
			for _, other := range nodes {
				ks := open(t, other, "locks")
				e, err := ks.Get(ctx, "key", nil)
				if err != nil || string(e.Value) != n.Name() || e.Version != v {
					t.Fatalf("get at %s: %q %v, %v; want %q %v", other.Name(), e.Value, e.Version, err, n.Name(), v)
				}
			}
			if _, err := ks.Put(ctx, "key", nil, &client.PutOptions{IfAbsent: true}); !errors.Is(err, client.ErrConflict) {
				t.Fatalf("put if absent: %v, want a conflict", err)
			}
		}
		var last client.FencingToken
		for _, n := range nodes {
			ks, _ := n.Node.Strong(ctx, "locks")
			held, err := ks.Lock(ctx, "lock", nil)
			if err != nil {
				t.Fatalf("lock at %s: %v", n.Name(), err)
			}
			if held.Token() <= last {
				t.Fatalf("token %d after %d", held.Token(), last)
			}
			last = held.Token()
			if err := held.Unlock(ctx); err != nil {
				t.Fatalf("unlock at %s: %v", n.Name(), err)
			}
		}
	})
}

// A follower that cannot reach the leader forwards calls through the other follower. In a
// sparse topology it has no link to the leader, whose loss would reveal the fault.
func TestFollowerCutOffFromLeaderInSparseTopology(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers := cluster.Form(nodetest.Shape{Servers: 3, Agents: 21, Configure: func(cfg *node.Config) {
			if cfg.Logger = slog.New(slog.DiscardHandler); !cfg.Server {
				cfg.Durability = node.DurabilityMemory
			}
		}})[:3]
		cluster.CreateStrong("ks", 3)
		for _, follower := range servers {
			info, err := follower.Node.StrongInfo(t.Context(), "ks")
			if err != nil {
				t.Fatal(err)
			}
			if info.Leader == follower.Name() {
				continue
			}
			cluster.Net.Block(testnet.Route{From: follower.Name(), To: info.Leader, Traffic: testnet.Streams})
			cluster.Net.Block(testnet.Route{From: info.Leader, To: follower.Name(), Traffic: testnet.Streams})
			nodetest.Settle(5 * time.Second)
			if _, err := open(t, follower, "ks").Put(within(t, 5*time.Second), "k", nil, nil); err != nil {
				t.Errorf("put at %s, which cannot reach the leader %s: %v", follower.Name(), info.Leader, err)
			}
			cluster.Net.Heal()
			nodetest.Settle(2 * time.Second)
		}
	})
}

// If the leader reaches only one follower, an agent's first request may wait for the two other
// servers before it succeeds. The agent then keeps using that follower.
func TestAgentsFindTheOnlyServerThatReachesTheLeader(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]func(context.Context, *node.Node, client.Keyspace) error{
		"put": func(ctx context.Context, _ *node.Node, ks client.Keyspace) error {
			_, err := ks.Put(ctx, "k", []byte("v"), nil)
			return err
		},
		"list": func(ctx context.Context, _ *node.Node, ks client.Keyspace) error {
			for _, err := range ks.List(ctx, "", nil) {
				return err
			}
			return errors.New("no key was listed")
		},
		"status": func(ctx context.Context, n *node.Node, _ client.Keyspace) error {
			_, err := n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallStatus})
			return err
		},
		"watch": func(ctx context.Context, _ *node.Node, ks client.Keyspace) error {
			w, err := ks.Watch(ctx, "", nil)
			if err != nil {
				return err
			}
			return w.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 2})
				cluster.CreateStrong("ks", 3)
				mustPut(t, open(t, all[0], "ks"), "k", "v", nil)
				leader := must(all[0].Node.StrongInfo(t.Context(), "ks")).Leader
				followers := slices.DeleteFunc(slices.Clone(all[:3]), func(m *nodetest.Machine) bool { return m.Name() == leader })
				agents := all[3:]
				for _, m := range append(followers[:1], agents...) {
					cluster.Net.Block(testnet.Route{From: m.Name(), To: leader})
					cluster.Net.Block(testnet.Route{From: leader, To: m.Name()})
				}
				nodetest.Settle(5 * time.Second)
				for _, agent := range agents {
					for _, limit := range []time.Duration{2 * forward.AttemptTimeout, 0} {
						start := time.Now()
						err := request(within(t, 10*time.Second), agent.Node, open(t, agent, "ks"))
						if elapsed := time.Since(start); err != nil || elapsed > limit+100*time.Millisecond {
							t.Errorf("at %s: %v after %v, want a delay of at most %v", agent.Name(), err, elapsed, limit)
						}
					}
				}
			})
		})
	}
}

// The initial snapshot of a watch includes every put that was acknowledged before,
// whichever replica serves the watch.
func TestStrongWatchShowsAcknowledgedPuts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "ks")
		for i := range 60 {
			writer, reader := servers[i%3], append(servers, agent)[i%4]
			v, err := open(t, writer, "ks").Put(ctx, "key", nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			w, err := open(t, reader, "ks").Watch(ctx, "key", nil)
			if err != nil {
				t.Fatal(err)
			}
			ev, err := w.Next(ctx)
			w.Close()
			if err != nil || ev.Type != client.EventPut || ev.Entry.Version != v {
				t.Fatalf("first event at %s after the put of version %v at %s: %s of version %v, %v", reader.Name(), v, writer.Name(), ev.Type, ev.Entry.Version, err)
			}
		}
	})
}

// A paginated list of a strong keyspace reads all pages at the same revision.
func TestStrongListReadsOneRevision(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "ks")
		const keys = 40
		value := make([]byte, 32<<10) // large enough for several pages
		ks := open(t, servers[0], "ks")
		for i := range keys {
			if _, err := ks.Put(ctx, fmt.Sprintf("key%02d", i), value, nil); err != nil {
				t.Fatal(err)
			}
		}
		s := openStrong(t, servers[0].Node, "ks")
		var at uint64
		n := 0
		for e, err := range open(t, agent, "ks").List(ctx, "key", &client.ListOptions{At: &at}) {
			if err != nil {
				t.Fatal(err)
			}
			if n++; n == 1 {
				var change client.Txn
				for i := range keys {
					change.Then = append(change.Then, client.TxnOp{Delete: &client.TxnDelete{Key: fmt.Sprintf("key%02d", i)}})
				}
				if _, err := s.Txn(ctx, &change); err != nil {
					t.Fatal(err)
				}
			}
			if at == 0 || e.Version.Seq > at {
				t.Fatalf("%s has version %v in a list of revision %d", e.Key, e.Version, at)
			}
		}
		if n != keys {
			t.Errorf("listed %d of %d keys; the list saw a concurrent delete", n, keys)
		}
	})
}
