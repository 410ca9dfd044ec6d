package node_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// autoscaledCluster starts three permanent and three disposable nodes.
func autoscaledCluster(t *testing.T, c *nodetest.Cluster) (permanent, disposable []*nodetest.Machine) {
	all := c.Form(nodetest.Shape{Agents: 6, Configure: func(cfg *node.Config) { cfg.Disposable = cfg.Name > "a3" }})
	mustPut(t, open(t, all[0], "data"), "old", "1", nil)
	nodetest.AwaitConverged(t, "data", all...)
	return all[:3], all[3:]
}

func awaitListed(t *testing.T, m *nodetest.Machine, want client.MemberStatus, at ...*nodetest.Machine) {
	t.Helper()
	nodetest.Await(t, m.Name()+" is "+string(want), func() bool {
		return !slices.ContainsFunc(at, func(at *nodetest.Machine) bool { return listedMember(t, at, m.Name()).Status != want })
	})
}

// A disposable node that has no link is still running, and so are its containers.
func TestIsolatedDisposableNodeStays(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) { cfg.Disposable = cfg.Name == "a3" }})
		c.Net.Block(testnet.Route{From: "a3", Traffic: testnet.Streams})
		c.Net.Block(testnet.Route{To: "a3", Traffic: testnet.Streams})
		nodetest.Settle(time.Minute)
		if got := listedMember(t, all[0], "a3").Status; got != client.MemberFailed {
			t.Errorf("got the status %q, want failed", got)
		}
		if !hasWarningWith(all[0], "though it answers pings") {
			t.Errorf("a1 warns of %q, want the missing link to a3", all[0].Node.Warnings())
		}
	})
}

func TestDisposableNodeVanishes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		permanent, disposable := autoscaledCluster(t, c)
		disposable[0].Crash()
		disposable[1].Stop()
		rest := append(slices.Clone(permanent), disposable[2])
		for _, m := range rest {
			if _, err := open(t, m, "data").Put(within(t, 2*time.Second), m.Name(), nil, &client.PutOptions{Acks: client.AcksAll}); err != nil {
				t.Errorf("acks=all at %s: %v", m.Name(), err)
			}
		}
		awaitListed(t, disposable[0], client.MemberLeft, rest...)
		awaitListed(t, disposable[1], client.MemberLeft, rest...)

		// Only disposable members are removed.
		permanent[2].Crash()
		nodetest.Settle(time.Minute)
		awaitListed(t, permanent[2], client.MemberFailed, permanent[0])
	})
}

// The side without a majority of the permanent nodes removes no member, and its disposable nodes
// do not add up to a quorum. They return with their writes, even after their incarnations were sealed.
func TestDisposableNodesReturnFromPartition(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		permanent, disposable := autoscaledCluster(t, c)
		near, far := permanent[1], disposable[0]
		mustPut(t, open(t, far, "data"), "presence", "1", &client.PutOptions{Ephemeral: true, Acks: client.AcksAll})
		bystander := disposable[2].Node.Inc()

		c.Net.Isolate(permanent[0].Name(), far.Name(), disposable[1].Name())
		awaitListed(t, far, client.MemberLeft, near)
		mustDelete(t, open(t, near, "data"), "old")
		if _, err := open(t, far, "data").Put(t.Context(), "new", []byte("1"), &client.PutOptions{Acks: client.AcksQuorum}); !errors.Is(err, client.ErrWriteConcern) {
			t.Errorf("acks=quorum on the minority side: got %v, want ErrWriteConcern", err)
		}
		nodetest.Settle(3 * time.Minute)
		awaitListed(t, disposable[2], client.MemberFailed, permanent[0], far)

		c.Net.Heal()
		awaitListed(t, far, client.MemberAlive, c.Machines()...)
		nodetest.Settle(time.Minute)
		nodetest.AwaitConverged(t, "data", c.Machines()...)
		for key, want := range map[string]error{"new": nil, "presence": nil, "old": client.ErrNotFound} {
			if _, err := open(t, near, "data").Get(t.Context(), key, nil); !errors.Is(err, want) {
				t.Errorf("key %s: got %v, want %v", key, err, want)
			}
		}
		if disposable[2].Node.Inc() != bystander {
			t.Error("the minority side removed a member of the majority side")
		}
	})
}

// A write concern must not be met by one copy just because no replica is permanent.
func TestWriteConcernAmongDisposableNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) { cfg.Disposable = true }})
		ks := open(t, all[0], "data")
		mustPut(t, ks, "k", "1", &client.PutOptions{Acks: 3})
		c.Net.Isolate(all[0].Name())
		nodetest.Settle(30 * time.Second)
		if _, err := ks.Put(t.Context(), "k", nil, &client.PutOptions{Acks: client.AcksQuorum}); !errors.Is(err, client.ErrWriteConcern) {
			t.Errorf("acks=quorum at a node that is cut off: got %v, want ErrWriteConcern", err)
		}
		c.Net.Heal()
	})
}

func TestServerCannotBeDisposable(t *testing.T) {
	t.Parallel()
	_, err := node.Start(t.Context(), node.Config{Server: true, Disposable: true})
	if !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "Config.Disposable") {
		t.Errorf("got %v, want ErrConfig that names Config.Disposable", err)
	}
}

func TestDisposableNodeIsReleased(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		released := make(chan string, 100)
		all := c.Form(nodetest.Shape{Agents: 4, Configure: func(cfg *node.Config) {
			cfg.Disposable = cfg.Name > "a2"
			cfg.AfterForceLeave = func(_ context.Context, _ client.Cluster, name string) (bool, error) {
				released <- name
				return true, nil
			}
		}})
		if err := all[1].Node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		all[2].Crash()
		all[3].Stop()
		if nodetest.Settle(9 * time.Minute); len(released) > 0 {
			t.Fatalf("%s was released early", <-released)
		}
		if nodetest.Settle(4 * time.Minute); len(released) != 2 || <-released != "a3" || <-released != "a4" {
			t.Error("want one release each of a3 and a4")
		}
	})
}

// The permanent replica is cut off, but not yet declared failed.
func TestHandoffSkipsDisposableNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) {
			cfg.Disposable, cfg.FailureTimeout = cfg.Name == "a3", time.Minute
		}})
		mustPut(t, open(t, all[0], "data"), "old", "1", nil)
		nodetest.AwaitConverged(t, "data", all...)
		c.Net.Isolate(all[1].Name())
		mustPut(t, open(t, all[0], "data"), "new", "1", nil)
		if err := all[0].Node.Leave(t.Context()); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable, because only a disposable node has the write", err)
		}
		c.Net.Heal()
	})
}
