package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// sharedSettings lists the settings on which agents must agree, as docs/reference/configuration.md does.
var sharedSettings = []struct {
	name      string
	fallback  string              // the value that an empty or zero setting selects
	canonical func(string) string // returns one spelling for equal values; nil if there is only one
	applies   func(*Node) bool    // nil if the setting applies to every agent
	effect    string              // of a disagreement
}{
	{"consul-keyspace", "consul", nil, serves("consul"), "Consul " + splitKeys},
	{"datacenter", "dc1", nil, nil, "a DNS name or Consul request that names the datacenter works at only some agents"},
	{"dns-domain", "consul", canonicalDomain, serves("dns"), "the DNS name of a service or node resolves at only some agents"},
	{"etcd-keyspace", "etcd", nil, serves("etcd"), "etcd " + splitKeys},
	{"etcd-max-txn-ops", "128", canonicalLimit, serves("etcd"), "a large etcd transaction works at only some agents"},
	{"failure-timeout", "3.6s", canonicalDuration, nil, "the nodes disagree on when a silent member has failed"},
	{"redis-keyspace", "redis", nil, serves("redis"), "Redis " + splitKeys},
	{"redis-strong", "none", nil, serves("redis"), "Redis clients get different guarantees, or different data, at different agents"},
	{"strong-history", "1h0m0s", canonicalDuration, func(n *Node) bool { return slices.Contains(n.Roles, role.Server) }, "the retained history changes with the leader"},
}

// splitKeys is the effect of a disagreement on an endpoint's keyspace.
const splitKeys = "clients see different keys at different agents, and a lock can have two holders"

// serves returns a function that reports whether an agent has enabled the endpoint.
func serves(endpoint string) func(*Node) bool {
	return func(n *Node) bool {
		addr, _ := n.settings[endpoint].(string)
		return addr != ""
	}
}

// fetchSettings returns the settings of an agent. It returns nil if the node does not provide
// them, as an application that embeds a node does not.
func fetchSettings(ctx context.Context, c remote.Node) (settings map[string]any) {
	agent, ok := c.(remote.Inspector)
	if !ok {
		return nil
	}
	text, err := agent.Inspect(ctx, client.InspectSettings)
	if err != nil || toml.Unmarshal(text, &settings) != nil {
		return nil
	}
	return settings
}

// checkSettings reports the shared settings that differ between agents.
func (e *Survey) checkSettings() (all []problem.Problem) {
	for _, s := range sharedSettings {
		byValue := make(map[string][]string)
		for _, n := range e.responding() {
			value, known := n.settings[s.name].(string) // an older version may lack the setting
			if known && (s.applies == nil || s.applies(n)) {
				if s.canonical != nil {
					value = s.canonical(value)
				}
				value = cmp.Or(value, s.fallback)
				byValue[value] = append(byValue[value], n.Name)
			}
		}
		if len(byValue) < 2 {
			continue
		}
		values, nodes := describeValues(byValue)
		fix := fmt.Sprintf("give %s the same value on these nodes, and restart the changed agents one at a time", s.name)
		if strings.HasSuffix(s.name, "-keyspace") {
			fix += "; keys stay in the keyspace to which they were written, so copy any that the clients still need"
		}
		all = append(all, problem.Problem{
			Code: problem.Setting, Subject: s.name, Nodes: nodes,
			Cause: fmt.Sprintf("the agents disagree on the setting %s: %s. As a result, %s", s.name, values, s.effect),
			Fix:   fix,
		})
	}
	return all
}

// canonicalDomain returns a DNS domain in lower case, without surrounding dots.
func canonicalDomain(value string) string { return strings.ToLower(strings.Trim(value, ".")) }

// canonicalLimit returns "" for 0, which selects the default.
func canonicalLimit(value string) string { return strings.TrimLeft(value, "0") }

// canonicalDuration returns one spelling for equal durations, and "" for a zero duration. It returns
// other values, including plain numbers, unchanged.
func canonicalDuration(value string) string {
	switch d, err := time.ParseDuration(value); {
	case err != nil || value == "0":
		return value
	case d == 0:
		return ""
	default:
		return d.String()
	}
}

// describeValues returns a text such as "a (n1, n2), b (n3)", and the sorted names of all the nodes.
func describeValues(nodesByValue map[string][]string) (text string, nodes []string) {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(nodesByValue)) {
		parts, nodes = append(parts, fmt.Sprintf("%s (%s)", value, formatNames(nodesByValue[value]))), append(nodes, nodesByValue[value]...)
	}
	slices.Sort(nodes)
	return strings.Join(parts, ", "), nodes
}
