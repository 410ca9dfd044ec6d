package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A server without a replica of the placement table asks the others in turn. Its request to the first is delayed.
func TestDelayedRemovalSparesTheNextKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		spare := c.Start(node.Config{Name: "spare", Server: true, Join: []string{all[0].JoinAddr(false)}})
		nodetest.AwaitReady(t, c.Machines()...)
		spec := client.KeyspaceSpec{Name: "st", Mode: client.StrongMode}
		if err := spare.Node.CreateKeyspace(t.Context(), spec); err != nil { // opens the connection
			t.Fatal(err)
		}
		delay := c.Net.AddFilter(func(r testnet.Route, _ int) bool { return r.From == "spare" && r.To == all[0].Name() })
		if err := spare.Node.RemoveKeyspace(within(t, time.Minute), "st"); err != nil {
			t.Fatal(err)
		}
		if err := all[1].Node.CreateKeyspace(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		ks := open(t, all[1], "st")
		mustPut(t, ks, "k", "1", nil)
		delay.Remove()
		nodetest.Settle(10 * time.Second)
		if _, err := ks.Get(t.Context(), "k", nil); err != nil {
			t.Fatal(err)
		}
	})
}

// The server has missed that the keyspace was removed and created again.
func TestRemovalAtOutdatedServerCanBeUndone(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("st", 3)
		outdated, other := all[0], all[1]
		c.Net.Isolate(outdated.Name())
		nodetest.Settle(time.Minute)
		ctx, spec := within(t, 10*time.Minute), client.KeyspaceSpec{Name: "st", Mode: client.StrongMode}
		if err := errors.Join(other.Node.RemoveKeyspace(ctx, "st"), other.Node.CreateKeyspace(ctx, spec)); err != nil {
			t.Fatal(err)
		}
		mustPut(t, open(t, other, "st"), "k", "1", nil)
		if err := outdated.Node.RemoveKeyspace(within(t, 10*time.Second), "st"); !errors.Is(err, client.ErrNoQuorum) {
			t.Fatalf("in the partition: got %v, want %v", err, client.ErrNoQuorum)
		}
		c.Net.Heal()
		if err := outdated.Node.RemoveKeyspace(ctx, "st"); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Minute)
		if _, err := other.Node.RestoreKeyspace(ctx, "st", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, other, "st").Get(ctx, "k", nil); err != nil {
			t.Fatal(err)
		}
	})
}

// The server has missed either the removal of the keyspace, or that it was created again.
func TestErasureAtOutdatedServer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("st", 3)
		spare := c.Start(node.Config{Name: "spare", Server: true, Join: []string{all[0].JoinAddr(false)}})
		nodetest.AwaitReady(t, c.Machines()...)
		ctx, other := within(t, 10*time.Minute), all[1].Node
		for i, missed := range []func() error{
			func() error { return other.RemoveKeyspace(ctx, "st") },
			func() error {
				return other.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "st", Mode: client.StrongMode})
			},
		} {
			c.Net.Isolate(spare.Name())
			nodetest.Settle(time.Minute)
			err := missed()
			c.Net.Heal()
			if _, erased := spare.Node.EraseKeyspace(ctx, "st"); err != nil || erased != nil {
				t.Fatalf("change %d: %v; erasure: %v", i, err, erased)
			}
			nodetest.Settle(time.Minute)
			if _, err := other.StrongInfo(ctx, "st"); !errors.Is(err, client.ErrNotFound) {
				t.Fatalf("change %d: got %v, want no keyspace after the erasure", i, err)
			}
		}
	})
}

// The first attempt has an unknown outcome, and the second certainly fails.
func TestFailedRepetitionKeepsTheErasure(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		c.CreateStrong("st", 1)
		server, agent := all[0], all[1]
		mustPut(t, open(t, agent, "st"), "k", "secret", nil)
		c.Net.Block(testnet.Route{From: server.Name(), To: agent.Name()})
		for attempt, wantUnknown := range []bool{true, false} {
			_, err := agent.Node.EraseKeyspace(within(t, 10*time.Second), "st")
			if err == nil || errors.Is(err, client.ErrUnknownOutcome) != wantUnknown {
				t.Fatalf("attempt %d: got %v, want a failure with an unknown outcome = %t", attempt+1, err, wantUnknown)
			}
			nodetest.Settle(time.Minute)
		}
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		if _, err := server.Node.Erasure(t.Context(), "st", ""); err != nil {
			t.Error(err)
		}
	})
}
