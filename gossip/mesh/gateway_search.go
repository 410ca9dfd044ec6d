package mesh

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// This file decides whether this node needs gateways (see gateway.go), and which.
//
// A failed dial or ping marks a member as blocked. That is only a hint. A search then
// tests one blocked member, and the node becomes partially connected if it cannot dial
// the member although a candidate can. Later searches repeat the test, and the node
// stops using gateways once no member is blocked.
//
// Two members that cannot reach each other both notice it, but only one of them needs
// gateways. The node that misses more of its links searches first, and the other then
// reaches it like any member behind NAT. A member below protocol.Gateways never searches, so
// a node searches on its account only while most of the node's own links are missing.
const (
	maxBlocked    = 32 // blocked members that a node remembers
	maxGateways   = 8  // gateways of one node; each site that it reaches through gateways needs one
	maxCandidates = 5  // members that one search asks, besides the current gateways

	// searchDelay is how long a node that has all its links waits before it searches.
	searchDelay = 10 * time.Second
	// outageDelay replaces searchDelay for a member to which this node has had a link,
	// and applies only if most links are missing. Anything less is a network fault,
	// which the node reports instead of routing around it.
	outageDelay = time.Minute

	minSearchInterval = 2 * time.Second
	maxSearchInterval = 30 * time.Second
)

// A gateway is a member that passes on this node's traffic.
type gateway struct {
	name string
	// seedAddr is the seed address at which the member is dialed in place of its
	// advertised address, or "". A host with a published address has two addresses, and
	// each side of it may reach only one.
	seedAddr string
}

// gatewaySearch is the roster's state for finding gateways.
type gatewaySearch struct {
	gateways   []gateway // at most maxGateways; empty unless this node is partially connected
	stranded   bool      // a member is blocked, and most wanted links are missing
	keepsLinks bool      // this node keeps even unwanted links, because they may lead to a gateway

	running  bool
	next     time.Time
	interval time.Duration
}

// partial reports whether this node is partially connected, and so uses gateways.
func (r *roster) partial() bool { return len(r.search.gateways) > 0 }

func (r *roster) isGateway(name string) bool {
	return slices.ContainsFunc(r.search.gateways, func(g gateway) bool { return g.name == name })
}

// blocked returns the records of the blocked members, at most maxBlocked, sorted by name.
func (r *roster) blocked() (blocked []*record) {
	for _, rec := range r.activeRecords() {
		if rec.path.Block != nil {
			blocked = append(blocked, rec)
		}
	}
	return blocked
}

// noteBlocked records that a direct dial or a ping of the named member failed.
func (r *roster) noteBlocked(now time.Time, name string) {
	if r.isGateway(name) {
		return
	}
	r.editPath(name, func(rec *record, p *paths.Peer) {
		m := &rec.member
		dialable := m.Status == StatusAlive && m.Level >= protocol.Relays && len(m.relays) == 0
		if dialable && p.Block == nil && len(r.blocked()) < maxBlocked {
			p.Block = &paths.Block{Inc: m.Inc, Since: now}
		}
	})
}

// hasDeparted reports whether the named member has left or was reaped.
func (r *roster) hasDeparted(name string) bool {
	rec := r.records[name]
	return rec == nil || rec.left() || rec.member.Status == StatusLeft || rec.member.Status == StatusReaped
}

// isExplained reports whether a blocked member is no longer a reason to use gateways.
func (r *roster) isExplained(rec *record) bool {
	m := &rec.member
	if r.hasDeparted(m.Name) {
		return true
	}
	if r.partial() {
		// Keep a member that has gateways too, or both sides would give them up at once.
		// Keep a failed member, because the gateway may be down.
		return len(m.relays) > 0 && !m.Partial
	}
	ended := m.Status != StatusAlive || m.Inc != rec.path.Block.Inc
	return ended || rec.link != nil || len(m.relays) > 0
}

// tickSearch returns a search for gateways if one is due.
func (r *roster) tickSearch(now time.Time) (action, bool) {
	s := &r.search
	s.gateways = slices.DeleteFunc(s.gateways, func(g gateway) bool { return r.hasDeparted(g.name) })
	for _, rec := range r.blocked() {
		if r.isExplained(rec) {
			rec.path.Block = nil
		}
	}
	blocked := r.blocked()
	if len(blocked) == 0 {
		s.gateways, s.stranded, s.keepsLinks, s.interval = nil, false, false, 0
		return action{}, false
	}
	linked := r.linkedShare()
	s.stranded = linked < 0.5
	s.keepsLinks = s.stranded && !r.local(now).ShedsLoad()
	if s.running || now.Before(s.next) {
		return action{}, false
	}
	due := slices.DeleteFunc(blocked, func(rec *record) bool { return !r.searchIsDue(now, rec, linked) })
	if len(due) == 0 {
		return action{}, false
	}
	m := slices.MinFunc(due, func(a, b *record) int { return a.path.Block.Since.Compare(b.path.Block.Since) }).member
	s.running = true
	return action{kind: actSearch, name: m.Name, addr: m.Addr, candidates: r.gatewayCandidates(m.Name)}, true
}

// searchIsDue reports whether a member has been blocked for long enough to test it. The
// argument linked is the result of linkedShare.
func (r *roster) searchIsDue(now time.Time, rec *record, linked float64) bool {
	switch age := now.Sub(rec.path.Block.Since); {
	case r.partial():
		return true
	case rec.path.EverLinked:
		return r.search.stranded && age >= outageDelay
	case rec.member.Level < protocol.Gateways: // wait in full, because a node that has just started misses most links too
		return r.search.stranded && age >= searchDelay
	default:
		return age >= time.Duration(linked*linked*float64(searchDelay))
	}
}

// linkedShare returns the fraction of the wanted, live members that have a link.
func (r *roster) linkedShare() float64 {
	names := maps.Keys(r.want)
	if r.want == nil {
		names = maps.Keys(r.records)
	}
	wanted, linked := 0, 0
	for name := range names {
		if rec := r.records[name]; rec != nil && rec.member.Status == StatusAlive {
			if wanted++; rec.link != nil {
				linked++
			}
		}
	}
	if wanted == 0 {
		return 1
	}
	return float64(linked) / float64(wanted)
}

// gatewayCandidates returns the members to ask for a connection to the blocked member,
// best first: the current gateways, the seeds, the gateways of linked peers, and linked
// peers at random.
func (r *roster) gatewayCandidates(blocked string) (all []gateway) {
	add := func(rec *record, seedAddr string) {
		if rec == nil || rec.member.Status != StatusAlive || rec.member.Level < protocol.Gateways || rec.member.Name == blocked {
			return
		}
		if seedAddr == rec.member.Addr {
			seedAddr = ""
		}
		if g := (gateway{rec.member.Name, seedAddr}); len(all) < len(r.search.gateways)+maxCandidates && !slices.Contains(all, g) {
			all = append(all, g)
		}
	}
	for _, g := range r.search.gateways {
		add(r.records[g.name], g.seedAddr)
	}
	var linked []*record
	for _, rec := range r.order {
		if rec.link != nil {
			linked = append(linked, rec)
		}
	}
	// Take only one seed, so that many seeds do not crowd out the other candidates.
	if len(r.seeds) > 0 {
		s := r.seeds[r.rand.IntN(len(r.seeds))]
		if addrs := r.addressesOf(s); len(addrs) > 0 {
			addr := addrs[r.rand.IntN(len(addrs))]
			rec := cmp.Or(r.records[s.answered[addr]], r.recordAt(addr))
			add(rec, "")
			add(rec, addr)
		}
	}
	r.rand.Shuffle(len(linked), func(i, j int) { linked[i], linked[j] = linked[j], linked[i] })
	if i := slices.IndexFunc(linked, func(rec *record) bool { return rec.member.Partial }); i >= 0 {
		for _, id := range linked[i].member.relays {
			add(r.ids[id], "")
		}
	}
	for _, rec := range linked {
		add(rec, "")
	}
	return all
}

// searched records the result of a search for the named member. The argument direct is
// true if this node dialed the member itself. Otherwise found lists the candidates that
// connected it to the member.
func (r *roster) searched(now time.Time, name string, direct bool, found []gateway) {
	s := &r.search
	s.running, s.interval = false, backoff.Next(s.interval, minSearchInterval, maxSearchInterval)
	switch rec := r.records[name]; {
	case rec == nil || rec.path.Block == nil || r.isExplained(rec):
	case !r.partial() && len(found) == 0:
		rec.path.Block = nil
	case direct, len(found) == 0 && rec.member.Status == StatusFailed && r.hasLinkedGateway():
		rec.path.Block = nil
		rec.path.SetUnreachable(rec.inc(), false)
		s.interval = minSearchInterval // the network may have changed, so test the others soon
	case len(found) == 0:
		rec.path.Block.Since = now
	default:
		b := rec.path.Block
		b.Since, b.Via = now, nil
		for _, g := range found {
			b.Via = append(b.Via, g.name)
		}
		s.gateways = r.cover(found)
	}
	s.next = now.Add(r.jitter(s.interval))
}

// cover returns the gateways that a search found, and the current gateways that other
// blocked members need because they are in other sites.
func (r *roster) cover(found []gateway) []gateway {
	all, blocked := slices.Clone(found), r.blocked()
	chosen := func(name string) bool {
		return slices.ContainsFunc(all, func(g gateway) bool { return g.name == name })
	}
	for _, g := range r.search.gateways {
		for _, rec := range blocked {
			if via := rec.path.Block.Via; len(all) < maxGateways && slices.Contains(via, g.name) && !slices.ContainsFunc(via, chosen) {
				all = append(all, g)
			}
		}
	}
	return all
}

func (r *roster) hasLinkedGateway() bool {
	return slices.ContainsFunc(r.search.gateways, func(g gateway) bool {
		rec := r.records[g.name]
		return rec != nil && rec.link != nil
	})
}

// gatewayRelays returns the members that should relay traffic to this partially
// connected node. Those are its gateways. If a gateway needs relays itself, its relays
// take its place, because they are the members that the others reach.
func (r *roster) gatewayRelays() (names []string) {
	for _, g := range r.search.gateways {
		rec, before := r.records[g.name], len(names)
		if rec == nil {
			continue
		}
		for _, id := range rec.member.relays {
			if relay := r.ids[id]; relay != nil && relay.member.Status == StatusAlive {
				names = append(names, relay.member.Name)
			}
		}
		if len(names) == before {
			names = append(names, g.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// searchGateways performs an actSearch, and reports the result to the roster.
func (m *Mesh) searchGateways(ctx context.Context, a action) {
	var found []gateway
	result := m.testAddress(ctx, a.addr, a.name, m.verifyMember, func() bool { return false })
	direct := result == paths.Reached
	if result == paths.Missed {
		found = m.askCandidates(ctx, a.name, a.candidates)
	}
	if len(found) > 0 { // the member may have come back between the two tests
		again, cancel := context.WithTimeout(ctx, m.transport.briefTimeout(handshakeTrips))
		if direct = m.verifyMember(again, a.addr, a.name) == nil; direct {
			found = nil
		}
		cancel()
	}
	m.mu.Lock()
	m.roster.searched(time.Now(), a.name, direct, found)
	m.updateRoutes(time.Now())
	m.mu.Unlock()
	m.poke()
}

// askCandidates asks all candidates for a stream to the named member. It returns up to
// maxRelays of those with the shortest path, in the order of the candidates.
func (m *Mesh) askCandidates(ctx context.Context, name string, candidates []gateway) (found []gateway) {
	ctx, cancel := context.WithTimeout(ctx, m.transport.detourTimeout())
	defer cancel()
	hops := make([]byte, len(candidates)) // 0 if the candidate failed
	var wg sync.WaitGroup
	for i, c := range candidates {
		wg.Go(func() {
			m.mu.Lock()
			g := m.gatewayRoute(c)
			m.mu.Unlock()
			if conn, n, err := m.dialThrough(ctx, g, anyRoute(name)); err == nil {
				conn.Close()
				hops[i] = n
			}
		})
	}
	wg.Wait()
	for n := byte(1); n <= maxGatewayHops && len(found) == 0; n++ {
		for i, c := range candidates {
			if hops[i] == n && len(found) < maxRelays && !slices.ContainsFunc(found, func(g gateway) bool { return g.name == c.name }) {
				found = append(found, c)
			}
		}
	}
	return found
}
