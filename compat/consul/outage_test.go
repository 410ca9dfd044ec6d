//go:build integration

package consul

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

// A firewall cuts one node off from its peers. Clients can still reach the node.
//
// All outgoing loopback connections have the same source address. The firewall therefore
// recognizes the node's connections by its group ID, and marks them from the start.
type firewall struct {
	table string
	node  *testbed.Node
	ports string
}

func newFirewall(t *testing.T, p testbed.Product, n *testbed.Node) *firewall {
	f := &firewall{table: "ip " + string(p), node: n, ports: "{" + strings.Join(p.PeerPorts(), ",") + "}"}
	mustOutput(t, "nft", fmt.Sprintf("add table %[1]s; add chain %[1]s cut; add counter %[1]s dropped; "+
		"add chain %[1]s out { type filter hook output priority 0; }; "+
		"add rule %[1]s out meta skgid %[2]d ct mark set %[2]d; add rule %[1]s out jump cut", f.table, n.Group))
	return f
}

func (f *firewall) cut(t *testing.T) {
	var rules []string
	mark := "ct mark " + strconv.Itoa(f.node.Group)
	for _, match := range []string{mark + " th dport", mark + " th sport", "ip daddr " + f.node.IP + " th dport", "ip saddr " + f.node.IP + " th sport"} {
		rules = append(rules, fmt.Sprintf("add rule %s cut %s %s counter name dropped drop", f.table, match, f.ports))
	}
	mustOutput(t, "nft", strings.Join(rules, "; "))
}

// heal ends the partition, and fails the test unless it dropped packets.
func (f *firewall) heal(t *testing.T) {
	if counter := mustOutput(t, "nft", "list counter "+f.table+" dropped"); !regexp.MustCompile(`packets [1-9]`).MatchString(counter) {
		t.Fatalf("the partition dropped no packets:\n%s", counter)
	}
	mustOutput(t, "nft", "flush chain "+f.table+" cut")
}

// A side is one side of the partition, with the clients that run there. Services
// register at one agent, and clients query another if the side has two.
type side struct {
	name           string
	writer, reader *testbed.Node
	traefik        traefik
	prometheus     prometheus
}

// resolve returns the ports of a service's SRV records, or the reason why there are none.
func (s *side) resolve(service string) string {
	reply, err := dns.Exchange(new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeSRV), s.reader.DNS())
	if err != nil {
		return "no reply"
	}
	if len(reply.Answer) == 0 {
		return dns.RcodeToString[reply.Rcode]
	}
	return each(func(rr dns.RR) string { return strconv.Itoa(int(rr.(*dns.SRV).Port)) })(reply.Answer)
}

// An observation is what one client must report during a step of the outage.
type observation struct {
	client, want string
	ask          func() string
}

// observe returns what the side's clients must report for a service with the given
// passing and critical instances.
func (s *side) observe(service string, passing, critical []*api.AgentServiceRegistration) []observation {
	var ports, backends, targets []string
	for _, in := range passing {
		ports, backends, targets = append(ports, strconv.Itoa(in.Port)), append(backends, in.ID), append(targets, in.ID+"=passing")
	}
	for _, in := range critical {
		targets = append(targets, in.ID+"=critical")
	}
	return []observation{
		{s.name + ": DNS", set(ports), func() string { return s.resolve(service) }},
		{s.name + ": Traefik", set(backends), func() string { return s.traefik.backends(service) }},
		{s.name + ": Prometheus", set(targets), func() string { return s.prometheus.targets(service) }},
	}
}

// TestOutage kills all servers, and then cuts one of the three remaining agents off from
// the other two. Service discovery must keep working on both sides. For Consul, the test
// only logs what the clients see.
func TestOutage(t *testing.T) {
	suite.Needs(t, "traefik", "prometheus", "nft")
	needsRoot(t, "to tell the agents' connections apart")
	forBoth(t, func(t *testing.T, p testbed.Product) {
		c, err := testbed.Start(p, testbed.Shape{Servers: 3, Agents: 3, OwnGroups: true})
		check(t, err)
		t.Cleanup(c.Stop)
		servers, agents := c.Nodes[:3], c.Nodes[3:]
		fw := newFirewall(t, p, agents[2])
		sides := []*side{{name: "pair", writer: agents[0], reader: agents[1]}, {name: "alone", writer: agents[2], reader: agents[2]}}
		type instances = []*api.AgentServiceRegistration

		require := func(step string, all []observation) {
			t.Helper()
			for _, o := range all {
				suite.Eventually(t, step+": "+o.client, o.want, o.ask)
			}
		}
		during := require
		if p == testbed.Consul {
			during = func(step string, all []observation) {
				time.Sleep(20 * time.Second) // longer than Traefik's and Prometheus's refresh intervals
				for _, o := range all {
					t.Logf("%s: %s reports %q; correct is %q", step, o.client, o.ask(), o.want)
				}
			}
		}

		var old instances
		for _, s := range sides {
			s.traefik, s.prometheus = startTraefik(t, s.reader), startPrometheus(t, s.reader)
			old = append(old, instance(t, "old", "old-"+s.name, routed))
			register(t, s.writer, old[len(old)-1])
		}
		require("before the outage", append(sides[0].observe("old", old, nil), sides[1].observe("old", old, nil)...))

		for _, n := range servers {
			n.Kill()
		}
		shared := instances{instance(t, "shared", "shared-1", routed)}
		register(t, agents[0], shared[0])
		during("registered without servers", append(sides[0].observe("shared", shared, nil), sides[1].observe("shared", shared, nil)...))

		fw.cut(t)
		var registered, failed, healed []observation
		for i, s := range sides {
			both := instances{instance(t, s.name, s.name+"-1", routed), instance(t, s.name, s.name+"-2", routed)}
			register(t, s.writer, both[0])
			register(t, s.writer, both[1])
			registered = append(registered, s.observe(s.name, both, nil)...)
			failed = append(failed, s.observe(s.name, both[:1], both[1:])...)
			healed = append(healed, sides[1-i].observe(s.name, both[:1], both[1:])[:2]...)
		}
		during("registered in the partition", registered)
		for _, s := range sides {
			failCheck(t, s.writer, s.name+"-2")
		}
		during("failed a check in the partition", failed)
		if p == testbed.Consul {
			during("registered before the outage", sides[0].observe("old", old, nil))
			fw.heal(t)
			return
		}

		suite.Eventually(t, "a service of the other side", "NXDOMAIN", func() string { return sides[0].resolve("alone") })
		// The agent that is cut off from everyone keeps its load balancer's targets, except
		// for those that an instance of its own can replace.
		suite.Eventually(t, "members that the cut-off agent sees alive", "n6", func() string { return aliveMembers(agents[2]) })
		require("cut off from everyone", sides[1].observe("shared", shared, nil))
		require("cut off from everyone", sides[1].observe("old", old[1:], old[:1])[:2])
		require("the other side has failed", sides[0].observe("old", old[:1], old[1:])[:2])
		fw.heal(t)
		require("after the partition", healed)
	})
}

func aliveMembers(n *testbed.Node) string {
	members, err := n.Client.Agent().Members(false)
	if err != nil {
		return err.Error()
	}
	var alive []string
	for _, m := range members {
		if m.Status == 1 {
			alive = append(alive, m.Name)
		}
	}
	return set(alive)
}
