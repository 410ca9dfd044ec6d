// Package gateways decides whether a node needs gateways, and which.
//
// A node is partially connected if there are members that it cannot dial and that cannot dial it,
// as on the two sides of a host with a published address. Such a node works through gateways:
// members that it reaches, and that reach the others. Package detour opens the streams.
//
// A failed dial or ping marks a member as blocked. That is only a hint. A search then tests one
// blocked member, and the node becomes partially connected if it cannot dial the member although a
// candidate can. Later searches repeat the test, and the node stops using gateways once no member
// is blocked.
//
// Two members that cannot reach each other both notice it, but only one of them needs gateways.
// The node that misses more of its links searches first, and the other then reaches it like any
// member behind NAT. A member of a version without gateways never searches, so a node searches on
// its account only while most of the node's own links are missing.
//
// The package performs no I/O and reads no clock. Its types are not safe for concurrent use.
package gateways

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	maxBlocked  = 32 // blocked members that a node remembers
	maxGateways = 8  // gateways of one node; each site that it reaches through gateways needs one

	// searchDelay is how long a node that has all its links waits before it searches.
	searchDelay = 10 * time.Second
	// OutageDelay replaces searchDelay for a member to which this node has had a link,
	// and applies only if most links are missing. Anything less is a network fault,
	// which the node reports instead of routing around it.
	OutageDelay = time.Minute

	minSearchInterval = 2 * time.Second
	maxSearchInterval = 30 * time.Second
)

// A Gateway is a member that passes on this node's traffic.
type Gateway struct {
	Name string
	// SeedAddr is the seed address at which the member is dialed in place of its
	// advertised address, or "". A host with a published address has two addresses, and
	// each side of it may reach only one.
	SeedAddr string
}

// A Member is what a Search needs to know about another node.
type Member struct {
	Name, Addr string
	Inc        uint64
	Status     liveness.Status // as SWIM reports it
	Departed   bool            // the member has left, was reaped, or is unknown

	SupportsRelays, SupportsGateways bool

	Linked     bool
	EverLinked bool // this node has had a link to the member that took no detour

	HasRelays bool
	Relays    []string // the published relays that this node knows
	Partial   bool
}

// Members returns the current state of the named member. The result for an unknown member has no
// name, and has departed.
type Members func(name string) Member

// A block records that a direct dial or a ping of a member failed.
type block struct {
	name  string
	inc   uint64    // the process that this node failed to reach
	since time.Time // the first failure, or the last search that tested the member
	via   []Gateway // the gateways that the last successful search found
}

// A Search holds a node's blocked members and gateways, and schedules the tests that update them.
type Search struct {
	rand       *rand.Rand
	blocks     []block   // at most maxBlocked, sorted by name
	gateways   []Gateway // at most maxGateways; empty unless this node is partially connected
	keepsLinks bool

	running  bool
	next     time.Time
	interval time.Duration
}

// NewSearch returns the Search of a node that reaches all members.
func NewSearch(r *rand.Rand) *Search { return &Search{rand: r} }

// Gateways returns this node's gateways. The caller must not modify or retain the slice.
func (s *Search) Gateways() []Gateway { return s.gateways }

// Partial reports whether this node is partially connected, and so uses gateways.
func (s *Search) Partial() bool { return len(s.gateways) > 0 }

// IsGateway reports whether the named member is one of this node's gateways.
func (s *Search) IsGateway(name string) bool { return contains(s.gateways, name) }

// KeepsLinks reports whether this node should keep even unwanted links, because they may lead
// to a gateway.
func (s *Search) KeepsLinks() bool { return s.keepsLinks }

// Next returns the time before which no search starts.
func (s *Search) Next() time.Time { return s.next }

// IsBlocked reports whether the named member may be a reason to use gateways.
func (s *Search) IsBlocked(name string) bool {
	_, found := s.find(name)
	return found
}

func (s *Search) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.blocks, name, func(b block, name string) int { return cmp.Compare(b.name, name) })
}

func contains(gateways []Gateway, name string) bool {
	return slices.ContainsFunc(gateways, func(g Gateway) bool { return g.Name == name })
}

// Block records that a direct dial or a ping of m failed, and reports whether m became blocked.
func (s *Search) Block(now time.Time, m Member) bool {
	dialable := m.Status == liveness.Alive && m.SupportsRelays && !m.HasRelays
	if !dialable || s.IsGateway(m.Name) {
		return false
	}
	at, found := s.find(m.Name)
	if found || len(s.blocks) >= maxBlocked {
		return false
	}
	s.blocks = slices.Insert(s.blocks, at, block{name: m.Name, inc: m.Inc, since: now})
	return true
}

// Unblock undoes Block.
func (s *Search) Unblock(name string) {
	if at, found := s.find(name); found {
		s.blocks = slices.Delete(s.blocks, at, at+1)
	}
}

// LinkDown records that the link to the named member has closed. If that is a gateway, the search
// for a replacement skips the backoff.
func (s *Search) LinkDown(now time.Time, name string) {
	if s.IsGateway(name) {
		s.next, s.interval = now, 0
	}
}

// Prune drops the gateways that have departed, and unblocks the members whose failure has another
// explanation. It reports whether a member is still blocked. If none is, the node gives up its
// gateways. Otherwise the caller must call Start.
func (s *Search) Prune(members Members) (blocked bool) {
	s.gateways = slices.DeleteFunc(s.gateways, func(g Gateway) bool { return members(g.Name).Departed })
	s.blocks = slices.DeleteFunc(s.blocks, func(b block) bool { return s.isExplained(b, members(b.name)) })
	if len(s.blocks) == 0 {
		s.gateways, s.keepsLinks, s.interval = nil, false, 0
	}
	return len(s.blocks) > 0
}

// isExplained reports whether the blocked member m is no longer a reason to use gateways.
func (s *Search) isExplained(b block, m Member) bool {
	if m.Departed {
		return true
	}
	if s.Partial() {
		// Keep a member that has gateways too, or both sides would give them up at once.
		// Keep a failed member, because the gateway may be down.
		return m.HasRelays && !m.Partial
	}
	ended := m.Status != liveness.Alive || m.Inc != b.inc
	return ended || m.Linked || m.HasRelays
}

// Health is this node's own condition.
type Health struct {
	LinkedShare float64 // the fraction of the wanted, live members that have a link
	ShedsLoad   bool
}

// stranded reports whether most wanted links are missing.
func (h Health) stranded() bool { return h.LinkedShare < 0.5 }

// Start returns the blocked member to test, if a search is due. The caller must then call Finish.
func (s *Search) Start(now time.Time, h Health, members Members) (_ Member, due bool) {
	s.keepsLinks = h.stranded() && !h.ShedsLoad
	if s.running || now.Before(s.next) {
		return Member{}, false
	}
	ripe := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool { return !s.isDue(now.Sub(b.since), members(b.name), h) })
	if len(ripe) == 0 {
		return Member{}, false
	}
	s.running = true
	oldest := slices.MinFunc(ripe, func(a, b block) int { return a.since.Compare(b.since) })
	return members(oldest.name), true
}

// isDue reports whether m has been blocked for long enough to test it.
func (s *Search) isDue(age time.Duration, m Member, h Health) bool {
	switch {
	case s.Partial():
		return true
	case m.EverLinked:
		return h.stranded() && age >= OutageDelay
	case !m.SupportsGateways: // wait in full, because a node that has just started misses most links too
		return h.stranded() && age >= searchDelay
	default:
		return age >= time.Duration(h.LinkedShare*h.LinkedShare*float64(searchDelay))
	}
}

// A Result is the outcome of a search.
type Result struct {
	Member string
	Direct bool      // this node dialed the member itself
	Found  []Gateway // otherwise, the candidates that connected this node to the member
}

// Finish records the result of a search. It reports whether streams to the member should try the
// direct path again.
func (s *Search) Finish(now time.Time, r Result, members Members) (retryDirect bool) {
	s.running = false
	s.interval = backoff.Next(s.interval, minSearchInterval, maxSearchInterval)
	at, blocked := s.find(r.Member)
	m, missed := members(r.Member), len(r.Found) == 0
	switch {
	case !blocked || s.isExplained(s.blocks[at], m):
	case missed && !s.Partial():
		s.Unblock(r.Member)
	case r.Direct, missed && m.Status == liveness.Failed && s.hasLinkedGateway(members):
		s.Unblock(r.Member)
		s.interval = minSearchInterval // the network may have changed, so test the others soon
		retryDirect = true
	case missed:
		s.blocks[at].since = now
	default:
		s.blocks[at].since, s.blocks[at].via = now, r.Found
		s.gateways = s.cover(r.Found)
	}
	jitter := time.Duration(s.rand.Int64N(int64(s.interval/4) + 1))
	s.next = now.Add(s.interval - jitter)
	return retryDirect
}

// cover returns the gateways that a search found, and the current gateways that other
// blocked members need because they are in other sites.
func (s *Search) cover(found []Gateway) []Gateway {
	all := slices.Clone(found)
	chosen := func(g Gateway) bool { return contains(all, g.Name) }
	for _, g := range s.gateways {
		for _, b := range s.blocks {
			if len(all) < maxGateways && contains(b.via, g.Name) && !slices.ContainsFunc(b.via, chosen) {
				all = append(all, g)
			}
		}
	}
	return all
}

func (s *Search) hasLinkedGateway(members Members) bool {
	return slices.ContainsFunc(s.gateways, func(g Gateway) bool { return members(g.Name).Linked })
}

// Relays returns the sorted names of the members that should relay traffic to this partially
// connected node. Those are its gateways. If a gateway needs relays itself, its relays take its
// place, because they are the members that the others reach.
func (s *Search) Relays(members Members) (names []string) {
	for _, g := range s.gateways {
		m, before := members(g.Name), len(names)
		for _, relay := range m.Relays {
			if members(relay).Status == liveness.Alive {
				names = append(names, relay)
			}
		}
		if len(names) == before && m.Name != "" {
			names = append(names, g.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
