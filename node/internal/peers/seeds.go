package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// seedGracePeriod is how long after the node's start its seeds may still be starting too.
const seedGracePeriod = 5 * time.Second

// Seeds holds a node's seeds. It is safe for concurrent use.
type Seeds struct {
	addrs   []string
	cluster string // the cluster's name
	founder bool
	started time.Time
	mesh    *mesh.Mesh

	self atomic.Bool // the node is a founder, and all its seeds have turned out to be itself
}

// SeedsConfig describes the seeds of a node. The zero value means that it has none.
type SeedsConfig struct {
	Mesh    *mesh.Mesh // dials the seeds
	Join    []string
	Own     []string // this node's addresses, which are no seeds
	Cluster string
	Founder bool // the node is its cluster's only bootstrap server
	Started time.Time
}

// NewSeeds returns the seeds of a node.
func NewSeeds(cfg SeedsConfig) *Seeds {
	addrs := slices.DeleteFunc(slices.Clone(cfg.Join), func(a string) bool { return slices.Contains(cfg.Own, a) })
	return &Seeds{addrs: addrs, cluster: cfg.Cluster, founder: cfg.Founder, started: cfg.Started, mesh: cfg.Mesh}
}

// None reports whether the node has no seeds.
//
// A host name that resolves only to this node is still a seed, because the other nodes may be
// down or missing from DNS. The exception is the only bootstrap server, which has no node to
// wait for.
func (s *Seeds) None() bool {
	if len(s.addrs) == 0 || s.self.Load() {
		return true
	}
	if !s.founder || s.any(func(seed mesh.SeedStatus) bool { return !seed.Self }) {
		return false
	}
	s.self.Store(true)
	return true
}

// Pending reports whether a seed has an address at which no member has been found.
func (s *Seeds) Pending() bool { return !s.None() && len(s.Unanswered()) > 0 }

// Unanswered returns the seeds that have an address at which no member has been found.
func (s *Seeds) Unanswered() (seeds []mesh.SeedStatus) {
	for _, seed := range s.mesh.Seeds() {
		if slices.Contains(s.addrs, seed.Addr) && (!seed.Reached || seed.Partial) {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

func (s *Seeds) any(f func(mesh.SeedStatus) bool) bool {
	return slices.ContainsFunc(s.mesh.Seeds(), func(seed mesh.SeedStatus) bool { return slices.Contains(s.addrs, seed.Addr) && f(seed) })
}

// PollOnlySelf makes the mesh resolve the seeds again soon. If their latest successful lookups
// listed only this node, it returns when the oldest of them began, and otherwise the zero time.
func (s *Seeds) PollOnlySelf() (oldest time.Time) {
	if len(s.addrs) == 0 {
		return time.Time{}
	}
	s.mesh.RefreshSeeds()
	for _, seed := range s.mesh.Seeds() {
		switch {
		case !slices.Contains(s.addrs, seed.Addr):
		case !seed.Self, seed.LookedUp.IsZero():
			return time.Time{}
		case oldest.IsZero(), seed.LookedUp.Before(oldest):
			oldest = seed.LookedUp
		}
	}
	return oldest
}

// Addrs returns the addresses of the seeds. The caller must not modify the result.
func (s *Seeds) Addrs() []string { return s.addrs }

// Statuses returns the result of the latest attempt to reach each seed.
func (s *Seeds) Statuses() (all []client.SeedStatus) {
	if len(s.addrs) == 0 {
		return nil
	}
	for _, seed := range s.mesh.Seeds() {
		if slices.Contains(s.addrs, seed.Addr) {
			all = append(all, client.SeedStatus{Addr: seed.Addr, Reached: seed.Reached, Problem: seed.Problem})
		}
	}
	return all
}

// Warnings returns a warning for each unreachable seed. It skips the addresses of known
// members, whose failures are reported by membership.
func (s *Seeds) Warnings() (all []problem.Problem) {
	for _, seed := range s.mesh.Seeds() {
		atSeed := func(m mesh.Member) bool { return m.Addr == seed.Addr }
		if seed.Err != nil && slices.Contains(s.addrs, seed.Addr) && !slices.ContainsFunc(s.mesh.Snapshot().Members, atSeed) {
			all = append(all, seedProblem(seed.Addr, seed.Err, s.cluster))
		}
	}
	return all
}

// OverdueWarnings is like Warnings, but returns nothing until the seeds have had time to start.
func (s *Seeds) OverdueWarnings() []problem.Problem {
	if time.Since(s.started) < seedGracePeriod {
		return nil
	}
	return s.Warnings()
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
	case oserr.Is(err, syscall.ECONNREFUSED):
		p.Fix = "start its node, or correct --join"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		p.Fix = "is that machine up, and does its firewall allow TCP and UDP port " + Port(addr) + "?"
	case errors.As(err, &dns) && dns.IsNotFound:
		p.Fix = "correct --join, or the DNS name"
	}
	return p
}
