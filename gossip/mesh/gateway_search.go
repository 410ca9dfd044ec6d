package mesh

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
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
// reaches it like any member behind NAT. A member below levelGateways never searches, so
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
	gateways []gateway                // at most maxGateways; empty unless this node is partially connected
	blocked  map[string]blockedMember // by name; at most maxBlocked
	stranded bool                     // a member is blocked, and most wanted links are missing

	running  bool
	next     time.Time
	interval time.Duration
}

// A blockedMember is a process that this node failed to reach directly.
type blockedMember struct {
	inc   uint64
	since time.Time // the first failure, or the last search that tested the member
	via   []gateway // the result of the last search that found gateways to the member
}

// partial reports whether this node is partially connected, and so uses gateways.
func (r *roster) partial() bool { return len(r.search.gateways) > 0 }

func (r *roster) isGateway(name string) bool {
	return slices.ContainsFunc(r.search.gateways, func(g gateway) bool { return g.name == name })
}

// noteBlocked records that a direct dial or a ping of the named member failed.
func (r *roster) noteBlocked(now time.Time, name string) {
	s, rec := &r.search, r.records[name]
	if _, known := s.blocked[name]; known || len(s.blocked) >= maxBlocked || r.overloaded || rec == nil || r.isGateway(name) {
		return
	}
	if m := rec.member; m.Status == StatusAlive && m.Level >= levelRelays && len(m.relays) == 0 {
		if s.blocked == nil {
			s.blocked = make(map[string]blockedMember)
		}
		s.blocked[name] = blockedMember{inc: m.Inc, since: now}
	}
}

// hasDeparted reports whether the named member has left or was reaped.
func (r *roster) hasDeparted(name string) bool {
	rec := r.records[name]
	return rec == nil || rec.left() || rec.member.Status == StatusLeft || rec.member.Status == StatusReaped
}

// isExplained reports whether a blocked member is no longer a reason to use gateways.
func (r *roster) isExplained(name string, b blockedMember) bool {
	if r.hasDeparted(name) {
		return true
	}
	rec := r.records[name]
	m := rec.member
	if r.partial() {
		// Keep a member that has gateways too, or both sides would give them up at once.
		// Keep a failed member, because the gateway may be down.
		return len(m.relays) > 0 && !m.Partial
	}
	return m.Status != StatusAlive || m.Inc != b.inc || rec.link != nil || len(m.relays) > 0
}

// tickSearch returns a search for gateways if one is due.
func (r *roster) tickSearch(now time.Time) (action, bool) {
	s := &r.search
	s.gateways = slices.DeleteFunc(s.gateways, func(g gateway) bool { return r.hasDeparted(g.name) })
	maps.DeleteFunc(s.blocked, r.isExplained)
	if len(s.blocked) == 0 {
		s.gateways, s.stranded, s.interval = nil, false, 0
		return action{}, false
	}
	linked := r.linkedShare()
	s.stranded = linked < 0.5 && !r.overloaded
	if s.running || now.Before(s.next) || r.overloaded {
		return action{}, false
	}
	var due []string
	for name, b := range s.blocked {
		var isDue bool
		switch rec, age := r.records[name], now.Sub(b.since); {
		case r.partial():
			isDue = true
		case rec.reached:
			isDue = s.stranded && age >= outageDelay
		case rec.member.Level < levelGateways: // wait in full, because a node that has just started misses most links too
			isDue = s.stranded && age >= searchDelay
		default:
			isDue = age >= time.Duration(linked*linked*float64(searchDelay))
		}
		if isDue {
			due = append(due, name)
		}
	}
	if len(due) == 0 {
		return action{}, false
	}
	name := slices.MinFunc(due, func(a, b string) int {
		return cmp.Or(s.blocked[a].since.Compare(s.blocked[b].since), cmp.Compare(a, b))
	})
	s.running = true
	return action{kind: actSearch, name: name, addr: r.records[name].member.Addr, candidates: r.gatewayCandidates(name)}, true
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
		if rec == nil || rec.member.Status != StatusAlive || rec.member.Level < levelGateways || rec.member.Name == blocked {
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
	b, blocked := s.blocked[name]
	switch rec := r.records[name]; {
	case !blocked || r.isExplained(name, b):
	case !r.partial() && len(found) == 0:
		delete(s.blocked, name)
	case direct, len(found) == 0 && rec.member.Status == StatusFailed && r.hasLinkedGateway():
		delete(s.blocked, name)
		rec.unreachableInc, s.interval = 0, minSearchInterval // the network may have changed, so test the others soon
	default:
		if b.since = now; len(found) > 0 {
			b.via = found
		}
		if s.blocked[name] = b; len(found) > 0 {
			s.gateways = s.cover(found)
		}
	}
	s.next = now.Add(r.jitter(s.interval))
}

// cover returns the gateways that a search found, and the current gateways that other
// blocked members need because they are in other sites.
func (s *gatewaySearch) cover(found []gateway) []gateway {
	all := slices.Clone(found)
	chosen := func(g gateway) bool {
		return slices.ContainsFunc(all, func(c gateway) bool { return c.name == g.name })
	}
	for _, g := range s.gateways {
		for _, b := range s.blocked {
			if len(all) < maxGateways && slices.Contains(b.via, g) && !slices.ContainsFunc(b.via, chosen) {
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
	direct := m.verifyMember(ctx, a.name, a.addr) == nil
	if !direct {
		found = m.askCandidates(ctx, a.name, a.candidates)
	}
	if len(found) > 0 { // the member may have come back between the two tests
		again, cancel := context.WithTimeout(ctx, directDialTimeout)
		if direct = m.verifyMember(again, a.name, a.addr) == nil; direct {
			found = nil
		}
		cancel()
	}
	m.mu.Lock()
	m.roster.searched(time.Now(), a.name, direct, found)
	m.updateRoutes(time.Now())
	for name := range m.transport.lastGateway.Range {
		if m.roster.hasDeparted(name.(string)) {
			m.transport.lastGateway.Delete(name)
		}
	}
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

// noteBlocked records that a direct dial or a ping of the named member failed.
func (m *Mesh) noteBlocked(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.noteBlocked(time.Now(), name)
}
