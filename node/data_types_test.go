package node_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node without a replica forwards the operations on data types.
func TestTypesForwarded(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.TypeCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Keyspace {
		member := startInMemory(cluster, node.Config{Name: "n1"})
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{member.Node.MeshAddr()}, Keyspaces: []string{"another"}})
		mustPut(t, open(t, member, "k"), "there", "1", nil)
		ks := open(t, out, "k")
		nodetest.Await(t, "the node reads the key from the replica", func() bool { return value(ks, "there") == "1" })
		mustDelete(t, ks, "there")
		return ks
	})
}

// The quota of a bounded counter can be transferred to a node by name, and both nodes
// see the sum of their changes.
func TestTypesOfTwoNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		a, b := open(t, nodes[0], "k"), open(t, nodes[1], "k")
		one, two := client.BoundedOf(a, "b"), client.BoundedOf(b, "b")
		if _, err := one.Create(t.Context(), 0, 10); err != nil {
			t.Fatal(err)
		}
		// Probe with a write: a View may be forwarded during the initial sync, but a
		// write is always local.
		nodetest.Await(t, "the other node has the counter, but no quota", func() bool { _, err := two.Add(t.Context(), -1); return errors.Is(err, client.ErrRights) })
		if _, err := one.Transfer(t.Context(), "nobody", 4); err == nil {
			t.Error("a transfer to an unknown node succeeded")
		}
		if _, err := one.Transfer(t.Context(), nodes[1].Name(), 4); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the quota has arrived", func() bool { v, err := two.View(t.Context()); return err == nil && v.Rights == 4 })
		if _, err := two.Add(t.Context(), -4); err != nil {
			t.Errorf("Add within the quota: %v", err)
		}
		nodetest.Await(t, "the first node sees the change", func() bool { v, err := one.View(t.Context()); return err == nil && v.Number == 6 && v.Rights == 6 })
	})
}

// A node that stops, leaves the cluster or leaves the keyspace transfers its quota of a
// bounded counter to another node.
func TestQuotaOutlivesItsNode(t *testing.T) {
	t.Parallel()
	ends := map[string]func(*node.Node, context.Context) error{
		"stops":               (*node.Node).Stop,
		"leaves":              (*node.Node).Leave,
		"leaves the keyspace": func(n *node.Node, ctx context.Context) error { return n.LeaveKeyspace(ctx, "k", false) },
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				nodes := startNodes(cluster, 2)
				one, two := client.BoundedOf(open(t, nodes[0], "k"), "b"), client.BoundedOf(open(t, nodes[1], "k"), "b")
				if _, err := one.Create(t.Context(), -5, 5); err != nil {
					t.Fatal(err)
				}
				// Wait for the initial sync, during which the second node would forward
				// a View.
				nodetest.AwaitConverged(t, "k", nodes...)
				if _, err := one.Add(t.Context(), -3); err != nil {
					t.Fatal(err)
				}
				if err := end(nodes[0].Node, t.Context()); err != nil {
					t.Fatal(err)
				}
				nodetest.Await(t, "the quota has arrived", func() bool { v, err := two.View(t.Context()); return err == nil && v.Rights == 7 && v.Number == 2 })
			})
		})
	}
}

// A strong keyspace rejects operations on data types, both at a server and at a node
// that forwards.
func TestTypesOfStrongKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "locks")
		for _, n := range []*nodetest.Machine{servers[0], agent} {
			ks := open(t, n, "locks")
			_, err := client.CounterOf(ks, "c").Add(ctx, 1)
			_, verr := ks.View(ctx, "c", nil)
			for _, err := range []error{err, verr} {
				if !errors.Is(err, client.ErrNeedsEventual) {
					t.Errorf("got %v, want %v", err, client.ErrNeedsEventual)
				}
			}
			for _, err := range ks.Elements(ctx, "c", nil) {
				if !errors.Is(err, client.ErrNeedsEventual) {
					t.Errorf("Elements: got %v, want %v", err, client.ErrNeedsEventual)
				}
			}
		}
	})
}

func TestForwardedEphemeralWriteWarnsOnce(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var warnings atomic.Int64
		count := func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.MessageKey && strings.Contains(a.Value.String(), "ephemeral value was forwarded") {
				warnings.Add(1)
			}
			return a
		}
		logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: count}))
		member := startInMemory(cluster, node.Config{Name: "n1", Logger: logger})
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{member.Node.MeshAddr()}, Keyspaces: []string{"another"}, Logger: logger})
		ephemeral := &client.PutOptions{Ephemeral: true}
		mustPut(t, open(t, member, "k"), "local", "1", ephemeral)
		ks := open(t, out, "k")
		nodetest.Await(t, "the node reads the key from the replica", func() bool { return value(ks, "local") == "1" })
		for i, o := range []*client.PutOptions{nil, ephemeral, ephemeral} {
			mustPut(t, ks, "forwarded", "1", o)
			nodetest.Settle(time.Second)
			if warnings.Load() != int64(min(i, 1)) {
				t.Errorf("after put %d: got %d warnings", i+1, warnings.Load())
			}
		}
	})
}

func TestEphemeralElementStaysWhileAnyWriterIsAlive(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := cluster.Form(nodetest.Shape{Agents: 3, Configure: func(c *node.Config) { c.RenewAfter = 30 * time.Second }})
		setAt := func(m *nodetest.Machine) *client.Set {
			s := client.SetOf(open(t, m, "k"), "s")
			s.Ephemeral = true
			return s
		}
		length := func() int64 {
			nodetest.Settle(20 * time.Second)
			v, err := open(t, nodes[2], "k").View(t.Context(), "s", nil)
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				t.Fatal(err)
			}
			return int64(v.Len)
		}
		for _, m := range nodes[:2] {
			must(setAt(m).Add(t.Context(), "e"))
			nodetest.Settle(time.Second)
		}
		nodetest.Settle(2 * time.Minute) // both writers renew their incarnations
		nodes[0].Crash()
		if got := length(); got != 1 {
			t.Errorf("after the crash of the first writer: got %d elements, want 1", got)
		}
		nodes[0].Start()
		nodetest.AwaitReady(t, nodes...)
		must(setAt(nodes[0]).Add(t.Context(), "e"))
		nodetest.Settle(time.Second)
		nodes[0].Crash()
		if got := length(); got != 1 {
			t.Errorf("after the crash of the latest writer: got %d elements, want 1", got)
		}
		nodes[1].Crash()
		if got := length(); got != 0 {
			t.Errorf("after the crash of both: got %d elements, want 0", got)
		}
	})
}
