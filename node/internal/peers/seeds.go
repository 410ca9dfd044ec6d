package peers

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/report"
)

// gracePeriod is how long after the node's start its seeds may still be starting too.
const gracePeriod = 5 * time.Second

// Seeds holds a node's seeds. It is safe for concurrent use once Attach has returned.
type Seeds struct {
	addrs   []string
	cluster string // the cluster's name
	started time.Time
	mesh    *mesh.Mesh
}

// NewSeeds returns the list for a node that joins the named cluster through addrs.
func NewSeeds(addrs []string, cluster string, started time.Time) *Seeds {
	return &Seeds{addrs: slices.Clone(addrs), cluster: cluster, started: started}
}

// Attach connects the list to the mesh. It also removes this node's own addresses from
// the list: the mesh's address and those in own. Only None and Addrs may be called
// before Attach.
func (l *Seeds) Attach(m *mesh.Mesh, own ...string) {
	l.mesh = m
	l.addrs = slices.DeleteFunc(l.addrs, func(a string) bool { return a == m.Addr() || slices.Contains(own, a) })
}

// None reports whether the node has no seeds.
func (l *Seeds) None() bool { return len(l.addrs) == 0 }

// Addrs returns the addresses of the seeds. The caller must not modify the result.
func (l *Seeds) Addrs() []string { return l.addrs }

// Statuses returns the result of the latest attempt to reach each seed.
func (l *Seeds) Statuses() (all []client.SeedStatus) {
	for _, seed := range l.mesh.Seeds() {
		if slices.Contains(l.addrs, seed.Addr) {
			all = append(all, client.SeedStatus(seed))
		}
	}
	return all
}

// Warnings returns a warning for each unreachable seed. It skips the addresses of known
// members, whose failures are reported by membership.
func (l *Seeds) Warnings() (all []report.Warning) {
	members := l.mesh.Members()
	for _, seed := range l.Statuses() {
		known := slices.ContainsFunc(members, func(m mesh.Member) bool { return m.Addr == seed.Addr })
		if seed.Problem != "" && !known {
			all = append(all, report.Warn("seed "+seed.Addr, describe(seed, l.cluster)))
		}
	}
	return all
}

// OverdueWarnings is like Warnings, but returns nothing until the seeds have had time to start.
func (l *Seeds) OverdueWarnings() []report.Warning {
	if time.Since(l.started) < gracePeriod {
		return nil
	}
	return l.Warnings()
}

// describe returns the problem with a seed, followed by a suggested fix if one is known.
func describe(s client.SeedStatus, cluster string) string {
	text := "seed " + s.Problem
	if !strings.HasPrefix(s.Problem, s.Addr) {
		text = "seed " + s.Addr + ": " + s.Problem
	}
	for _, hint := range [][2]string{
		{"another cluster", fmt.Sprintf(", and this node belongs to cluster %q: correct --cluster or --join", cluster)},
		{"nothing listens there", ": start its node, or correct --join"},
		{"no answer", ": is that machine up, and does its firewall allow TCP and UDP port " + Port(s.Addr) + "?"},
		{"no such host", ": correct --join, or the DNS name"},
	} {
		if strings.HasSuffix(text, hint[0]) {
			return text + hint[1]
		}
	}
	return text
}
