package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestMTUBlackHoleWarning(t *testing.T) {
	for _, secured := range []bool{false, true} {
		t.Run(fmt.Sprint("secured=", secured), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Secured: secured})
				warning := func(m *nodetest.Machine) bool { return hasWarningWith(m, "MTU") }
				ks := open(t, all[0], "cfg")
				c.Net.SetMTU(testnet.Route{To: "a1"}, 1300)
				if _, err := ks.Put(t.Context(), "big", make([]byte, 4000), nil); err != nil {
					t.Fatal(err)
				}
				took := nodetest.Await(t, "both ends warn", func() bool { return warning(all[0]) && warning(all[1]) })
				if t.Logf("warned after %v", took); took > 30*time.Second {
					t.Errorf("warned after %v", took)
				}
				for range 10 {
					nodetest.Settle(3 * time.Second)
					if got := all[1].Node.Warnings(); len(got) != 1 || !warning(all[1]) {
						t.Fatalf("warnings are %q, want only the one about the MTU", got)
					}
				}

				c.Net.Heal()
				nodetest.Await(t, "the warnings clear", func() bool { return !slices.ContainsFunc(all, warning) })
				for range 3 { // a flapping network must not be mistaken for a black hole
					c.Net.Isolate("a1")
					nodetest.Settle(8 * time.Second)
					c.Net.Heal()
					nodetest.Settle(5 * time.Second)
					if slices.ContainsFunc(all, warning) {
						t.Fatal("a partition is reported as an MTU black hole")
					}
				}
			})
		})
	}
}

// A server whose links all hang counts as failed, but small requests still reach it.
func TestMTUBlackHolePassesSmallRequests(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		c.CreateStrong("locks", 1)
		locks := open(t, all[1], "locks")
		mustPut(t, locks, "key", "1", nil)
		c.Net.SetMTU(testnet.Route{To: "a1"}, 1300)
		mustPut(t, open(t, all[0], "cfg"), "big", strings.Repeat("x", 4000), nil)
		nodetest.Await(t, "s1 counts as failed", func() bool {
			members, _ := all[1].Node.Members(t.Context())
			return slices.ContainsFunc(members, func(m client.Member) bool { return m.Status == client.MemberFailed })
		})
		nodetest.Settle(5 * time.Second)
		mustPut(t, locks, "key", "2", nil)
	})
}

// Anti-entropy rounds with peers behind a black hole never finish, and each new link starts
// more of them. They must not keep two healthy nodes from repairing each other.
func TestMTUBlackHoleDoesNotStarveAntiEntropy(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 6})
		keyspaces := []string{"k1", "k2", "k3", "k4"}
		for _, name := range keyspaces {
			mustPut(t, open(t, all[0], name), "key", "small", nil)
			nodetest.AwaitConverged(t, name, all...)
		}
		for _, m := range all[2:] {
			c.Net.SetMTU(testnet.Route{To: m.Name()}, 1300)
		}
		for round := range 3 {
			large := strings.Repeat(fmt.Sprint(round), 4000)
			all[1].Stop()
			for _, name := range keyspaces {
				mustPut(t, open(t, all[0], name), "key", large, nil)
			}
			nodetest.Settle(15 * time.Second)
			all[1].Start()
			nodetest.Settle(4 * time.Second)
			for _, name := range keyspaces {
				if value(open(t, all[1], name), "key") != large {
					t.Fatalf("round %d: a2 lacks the write to %s", round, name)
				}
			}
		}
	})
}
