package mesh

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// This file connects package gateways to the roster, and performs its searches.

// searchMember implements gateways.Members.
func (r *roster) searchMember(name string) gateways.Member {
	rec := r.records[name]
	if rec == nil {
		return gateways.Member{Departed: true}
	}
	m := &rec.member
	return gateways.Member{
		Name: name, Addr: m.Addr, Inc: m.Inc, Status: liveness.Status(m.Status),
		Departed:       rec.left() || m.Status == StatusLeft || m.Status == StatusReaped,
		SupportsRelays: m.Level >= protocol.Relays, SupportsGateways: m.Level >= protocol.Gateways,
		Linked: rec.link != nil, EverLinked: rec.path.EverLinked,
		HasRelays: len(m.relays) > 0, Relays: r.namesOf(m.relays), Partial: m.Partial,
	}
}

// noteBlocked records that a direct dial or a ping of the named member failed.
func (r *roster) noteBlocked(now time.Time, name string) {
	if r.search.Block(now, r.searchMember(name)) {
		r.active.stale = true
	}
}

// tickSearch returns a search for gateways if one is due.
func (r *roster) tickSearch(now time.Time) (action, bool) {
	if !r.search.Prune(r.searchMember) {
		return action{}, false
	}
	health := gateways.Health{LinkedShare: r.linkedShare(), ShedsLoad: r.local(now).ShedsLoad()}
	m, due := r.search.Start(now, health, r.searchMember)
	if !due {
		return action{}, false
	}
	var linked []string
	for _, rec := range r.order {
		if rec.link != nil {
			linked = append(linked, rec.member.Name)
		}
	}
	candidates := r.search.Candidates(m.Name, r.randomSeed(), linked, r.searchMember)
	return action{kind: actSearch, name: m.Name, addr: m.Addr, candidates: candidates}, true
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

// randomSeed returns the member at a random address of a random seed. The result is zero if no
// member is known there.
func (r *roster) randomSeed() gateways.Gateway {
	if len(r.seeds) == 0 {
		return gateways.Gateway{}
	}
	s := r.seeds[r.rand.IntN(len(r.seeds))]
	addrs := r.addressesOf(s)
	if len(addrs) == 0 {
		return gateways.Gateway{}
	}
	addr := addrs[r.rand.IntN(len(addrs))]
	rec := cmp.Or(r.records[s.answered[addr]], r.recordAt(addr))
	if rec == nil {
		return gateways.Gateway{}
	}
	return gateways.Gateway{Name: rec.member.Name, SeedAddr: addr}
}

// searched records the result of an actSearch.
func (r *roster) searched(now time.Time, result gateways.Result) {
	if r.search.Finish(now, result, r.searchMember) {
		r.editPath(result.Member, func(rec *record, p *paths.Peer) { p.SetUnreachable(rec.inc(), false) })
	}
}

// searchGateways performs an actSearch, and reports the result to the roster.
func (m *Mesh) searchGateways(ctx context.Context, a action) {
	test := m.testAddress(ctx, a.addr, a.name, m.verifyMember, func() bool { return false })
	result := gateways.Result{Member: a.name, Direct: test == paths.Reached}
	if test == paths.Missed {
		m.mu.Lock()
		routes := m.gatewayRoutes(a.candidates)
		m.mu.Unlock()
		result.Found = gateways.Shortest(a.candidates, m.transport.countHops(ctx, routes, a.name))
	}
	if len(result.Found) > 0 { // the member may have come back between the two tests
		again, cancel := context.WithTimeout(ctx, m.transport.briefTimeout(handshakeTrips))
		if m.verifyMember(again, a.addr, a.name) == nil {
			result.Direct, result.Found = true, nil
		}
		cancel()
	}
	m.mu.Lock()
	m.roster.searched(time.Now(), result)
	m.updateRoutes(time.Now())
	m.mu.Unlock()
	m.poke()
}
