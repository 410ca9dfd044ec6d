//go:build linux && integration

package nat

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func siteAddr(i int) netip.Addr { return netip.AddrFrom4([4]byte{172, 20, 0, byte(i)}) }

// oneToOne is the ruleset of a router that maps its public address (%[1]s) to one host
// (%[2]s). The other hosts behind it have no way in or out. %[3]s restricts the interfaces
// on which the mapping applies.
const oneToOne = `table ip nat {
	chain in { type nat hook prerouting priority -100; %[3]s ip daddr %[1]s dnat to %[2]s; }
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; iifname "lan" oifname "lan" masquerade; }
	chain local { type filter hook input priority 0; policy drop; }
	chain through { type filter hook forward priority 0; policy drop; ip saddr %[2]s accept; ip daddr %[2]s accept; }
}
`

// Three servers are private hosts behind a gateway host with a published address. A public
// host and two hosts behind NAT join through that address. No node is reported as failed,
// and a lock works at every node.
func TestThreeSites(t *testing.T) {
	binary := prepare(t)
	for _, tc := range []struct {
		name    string
		secured bool
		hairpin bool // the private hosts can use the published address too
	}{{"open", false, true}, {"secured", true, true}, {"without hairpin", true, false}} {
		t.Run(tc.name, func(t *testing.T) {
			network := testNetwork(t, 1, 1, 2)
			outside := len(network.hosts)
			published, only := publicAddr(110), `iifname "wan"`
			if tc.hairpin {
				only = ""
			}
			site, err := network.newLAN("site", published, siteAddr(1), fmt.Sprintf(oneToOne, published, siteAddr(5), only))
			must(t, err)
			for i, name := range []string{"n1", "n2", "n3", "gw"} {
				must(t, network.plug(site, host{name: name, addr: siteAddr(i + 2)}, siteAddr(1)))
			}
			hosts := slices.Concat(network.hosts[outside:], network.hosts[:outside])
			c := startCluster(t, hosts, agents.Options{Binary: binary, Secured: tc.secured, Servers: 3}, func(a *agents.Agent) {
				switch a.Name {
				case "n1":
					a.Join = []string{siteAddr(3).String() + meshPort}
				case "gw":
					a.Flags = append(a.Flags, "--advertise", published.String()+meshPort)
				case "o1", "a1", "a2":
					a.Join = []string{published.String() + meshPort}
				}
			})
			c.watchForFailures()

			c.agents[0].run(t, "keyspace", "create", "locks", "--mode", "strong")
			for _, a := range c.agents {
				a.run(t, "lock", "locks/job", "--addr", a.Addr(), "--", "true") // the second --addr goes to the command
			}
			public := c.agents[4]
			if out := public.run(t, "members", "-o", "json"); !strings.Contains(out, `"gateway"`) {
				t.Errorf("members shows no node that uses a gateway: %s", out)
			}
			t.Log(public.run(t, "members"))
			out, err := public.Run(t.Context(), "doctor")
			t.Log(out)
			if !strings.Contains(out, "nodes that reach only some members") || err != nil && tc.hairpin {
				t.Errorf("doctor does not show a healthy cluster with gateways: %v", err)
			}
		})
	}
}

// The firewall of one node lets it reach only its seed. It is a full member, no node is
// reported as failed, and a real failure is still detected.
func TestNodeThatReachesOnlyItsSeed(t *testing.T) {
	binary := prepare(t)
	hosts := testNetwork(t, tier.Size(8, 31), 0, 0).hosts
	_, err := netlab.Switch{Namespace: hosts[len(hosts)-1].ns}.NFT(fmt.Sprintf(`table ip firewall {
	chain in { type filter hook input priority 0; policy drop; iif lo accept; ip saddr %[1]s accept; }
	chain out { type filter hook output priority 0; policy drop; oif lo accept; ip daddr %[1]s accept; }
}
`, publicAddr(1)), "-f", "-")
	must(t, err)
	c := startCluster(t, hosts, agents.Options{Binary: binary}, func(a *agents.Agent) {
		a.Join = []string{publicAddr(1).String() + meshPort}
		if a.Name == "o3" {
			a.Binary = cmp.Or(*third, binary)
		}
	})
	c.watchForFailures()

	c.agents[3].cutPower(t)
	c.await("the detection of the failure of "+c.agents[3].Name, c.checkOneFailed)
	if c.agents[0].loggedFailures(t) == 0 {
		t.Error("the log does not show the failure, so it would not show false ones either")
	}
}

// watchForFailures waits until all nodes see each other, and then checks for a while that
// they continue to. It takes ten minutes in the long tier.
func (c *cluster) watchForFailures() {
	c.t.Helper()
	logged := func() (count int) {
		for _, a := range c.agents {
			count += a.loggedFailures(c.t)
		}
		return count
	}
	for _, a := range c.agents {
		c.await(a.Name+" to serve", a.announce)
	}
	c.await("all nodes to see each other", c.checkViews)
	atStart := logged()
	c.t.Logf("%d reports of failures while the nodes started", atStart)
	time.Sleep(cmp.Or(*watch, tier.Size(15*time.Second, 10*time.Minute)))
	c.await("all nodes to see each other", c.checkViews)
	if count := logged() - atStart; count > 0 {
		c.t.Errorf("%d reports that a healthy node has failed", count)
	}
}

// loggedFailures returns how often the agent has reported a member as failed.
func (a *agent) loggedFailures(t *testing.T) int {
	log, err := os.ReadFile(a.Log)
	must(t, err)
	return strings.Count(string(log), "status=failed")
}

// run runs a command against the agent, and returns its output.
func (a *agent) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := a.Run(t.Context(), args...)
	if err != nil {
		t.Fatalf("%s: meshkv %s: %v", a.Name, strings.Join(args, " "), err)
	}
	return out
}
