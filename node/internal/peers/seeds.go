package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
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
			all = append(all, client.SeedStatus{Addr: seed.Addr, Reached: seed.Reached, Problem: seed.Problem})
		}
	}
	return all
}

// Warnings returns a warning for each unreachable seed. It skips the addresses of known
// members, whose failures are reported by membership.
func (l *Seeds) Warnings() (all []problem.Problem) {
	members := l.mesh.Members()
	for _, seed := range l.mesh.Seeds() {
		known := slices.ContainsFunc(members, func(m mesh.Member) bool { return m.Addr == seed.Addr })
		if seed.Err != nil && !known && slices.Contains(l.addrs, seed.Addr) {
			all = append(all, seedProblem(seed.Addr, seed.Err, l.cluster))
		}
	}
	return all
}

// OverdueWarnings is like Warnings, but returns nothing until the seeds have had time to start.
func (l *Seeds) OverdueWarnings() []problem.Problem {
	if time.Since(l.started) < gracePeriod {
		return nil
	}
	return l.Warnings()
}

// seedProblem describes the failure to reach the seed at addr, with a fix if one is known.
func seedProblem(addr string, err error, cluster string) problem.Problem {
	p := problem.FromError(err, problem.Seed)
	if !strings.HasPrefix(p.Cause, addr) { // do not print the address twice
		p.Cause = addr + ": " + p.Cause
	}
	p.Subject, p.Cause = addr, "seed "+p.Cause
	var dns *net.DNSError
	switch {
	case errors.Is(err, mesh.ErrOtherCluster):
		p.Cause += fmt.Sprintf(", and this node belongs to cluster %q", cluster)
		p.Fix = "correct --cluster or --join"
	case errors.Is(err, syscall.ECONNREFUSED):
		p.Fix = "start its node, or correct --join"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		p.Fix = "is that machine up, and does its firewall allow TCP and UDP port " + Port(addr) + "?"
	case errors.As(err, &dns) && dns.IsNotFound:
		p.Fix = "correct --join, or the DNS name"
	}
	return p
}
