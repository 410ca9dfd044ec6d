package mesh

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// This file connects package paths to the mesh. It feeds each peer's record with what the node
// observes, and publishes the resulting routes to the transport.

// A route is a paths.Route with the link and the addresses that it refers to.
type route struct {
	paths.Route
	link   *Link          // nil unless packets travel over it
	relays []swim.Address // the member's live relays, used round-robin

	advertised, alternate string // set if this node uses an alternate address; see alternates.go
}

// A routeTable holds the routes to all members that need one. It is immutable once
// published.
type routeTable struct {
	byName     map[string]route
	links      map[uint64]*Link   // links to undialable members by member ID, for forwarding packets
	alternates map[string]*record // by the address in use; only for holders of Mesh.mu
	gateways   []gatewayRoute     // empty unless this node is partially connected
}

// route returns the route to the named member.
func (t *transport) route(name string) route {
	if table := t.routes.Load(); table != nil {
		return table.byName[name]
	}
	return route{}
}

// pathFacts returns what package paths needs to know about rec's member. m.mu must be held.
func (m *Mesh) pathFacts(now time.Time, rec *record) paths.Facts {
	r, member := m.roster, &rec.member
	status := liveness.Judge(rec.evidence()).Status
	f := paths.Facts{
		Alive: member.Status == StatusAlive, Live: status == liveness.Alive || status == liveness.Suspect,
		Wanted: r.wants(member.Name), Unlinked: rec.unlinked,
		HasRelays: len(member.relays) > 0, LiveRelays: len(r.liveRelays(rec)) > 0, BehindNAT: member.natExpected,
		Partial: r.search.Partial(), SelfRelayed: m.natExpected() && len(r.relays.Published()) > 0,
	}
	if l := m.byName[member.Name]; l != nil {
		f.Link = paths.LinkFacts{
			Open: true, Direct: l.direct, Detour: l.reverse, Mismatch: l.addrMismatch, Tunnels: l.Peer.Level >= protocol.Relays,
			Age: now.Sub(l.created), RTT: l.RTT(),
		}
	}
	return f
}

// updateRoutes recomputes this node's relays and the route table. m.mu must be held.
func (m *Mesh) updateRoutes(now time.Time) {
	m.roster.updateInbound()
	m.chooseRelays(now)
	var distance time.Duration
	for _, l := range m.byName {
		distance = max(distance, time.Duration(l.minRTT.Load()))
	}
	m.transport.distance.Store(int64(distance))
	var table *routeTable
	ensureTable := func() {
		if table == nil {
			table = &routeTable{byName: make(map[string]route), links: make(map[uint64]*Link), alternates: make(map[string]*record), gateways: m.gatewayRoutes(m.roster.search.Gateways())}
		}
	}
	if m.roster.search.Partial() {
		ensureTable()
	}
	for _, rec := range m.roster.activeRecords() {
		f, l := m.pathFacts(now, rec), m.byName[rec.member.Name]
		rec.path.Expire(now, f)
		rt := route{Route: rec.path.Route(f)}
		if rt.ForPacket(false) == paths.Link || m.transport.udp == nil && f.Link.Tunnels {
			rt.link = l
		}
		if rt.alternate = rec.path.Address(); rt.alternate != "" {
			ensureTable()
			rt.advertised, _ = m.roster.meshAddr(rec.member.Name)
			table.alternates[rt.alternate] = rec
		}
		if rt.Route != (paths.Route{}) || rt.link != nil || rt.alternate != "" {
			ensureTable()
			rt.relays = m.roster.liveRelays(rec)
			table.byName[rec.member.Name] = rt
		}
		if rt.link != nil || f.HasRelays && f.Link.Tunnels { // this node may be one of the peer's relays
			ensureTable()
			table.links[rec.id] = l
		}
	}
	m.transport.routes.Store(table)
}

// editPath calls edit with the named member's path record, if the member is known.
func (r *roster) editPath(name string, edit func(*record, *paths.Peer)) {
	if rec := r.records[name]; rec != nil {
		wasIdle := rec.path.Idle()
		edit(rec, &rec.path)
		r.active.stale = r.active.stale || wasIdle && !rec.path.Idle()
	}
}

// pinged records a step in a probe of the named member, which has the given route.
func (r *roster) pinged(now time.Time, name string, event swim.PingEvent, rt paths.Route) {
	if event != swim.AckedOverUDP && !rt.Indirect() {
		r.doubtAddress(name)
	}
	r.editPath(name, func(_ *record, p *paths.Peer) {
		switch event {
		case swim.AckedOverUDP:
			r.udp.Acked(p)
		case swim.AckedOverTCP:
			r.udp.AckedOverTCP(p, now)
		case swim.VouchedFor:
			if !rt.Indirect() { // a ping that took a detour says nothing about UDP
				r.udp.MissedWhileLinked(p, now)
			}
		case swim.TimedOut:
			r.noteBlocked(now, name)
		}
	})
}

// noteDatagram records that a membership datagram has arrived.
func (m *Mesh) noteDatagram(from net.Addr, at time.Time) {
	udp, ok := from.(*net.UDPAddr)
	if !ok {
		return // a Config.Network may use other address types
	}
	addr := udp.AddrPort()
	m.mu.Lock()
	defer m.mu.Unlock()
	addr = netip.AddrPortFrom(addr.Addr().Unmap().WithZone(""), addr.Port())
	rec := m.roster.addrs[addr]
	if table := m.transport.routes.Load(); rec == nil && table != nil {
		rec = table.alternates[addr.String()]
	}
	if rec != nil {
		rec.path.Heard = at
	}
}

// noteBlocked records that a direct dial of the named member failed.
func (m *Mesh) noteBlocked(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.noteBlocked(time.Now(), name)
	m.roster.doubtAddress(name)
	if l := m.byName[name]; l != nil && l.Peer.Level >= protocol.DialBacks && !m.local().Starved {
		l.dialFailed.Store(m.roster.records[name].path.DialOut() == paths.Untested)
	}
}

// noteUnreachable records that dialing the address of the named member's process inc failed or
// reached another node. (Machines behind different NATs may have the same address.) If the
// member uses relays or this node uses gateways, later connections skip the direct dial.
func (m *Mesh) noteUnreachable(name string, inc uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, changed := time.Now(), false
	m.roster.noteBlocked(now, name)
	m.roster.doubtAddress(name)
	m.roster.editPath(name, func(rec *record, p *paths.Peer) {
		hasDetour := len(rec.member.relays) > 0 || m.roster.search.Partial()
		changed = hasDetour && p.SetUnreachable(inc, true)
	})
	if changed {
		m.updateRoutes(now)
	}
}

// noteGateway records whether a gateway has opened a stream to the named member. Gateways to
// different sites reach different members.
func (m *Mesh) noteGateway(name, gateway string, reached bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := false
	m.roster.editPath(name, func(_ *record, p *paths.Peer) {
		if reached && p.Gateway != gateway {
			p.Gateway, changed = gateway, true
		} else if !reached && p.Gateway == gateway {
			p.Gateway, changed = "", true
		}
	})
	if changed {
		m.updateRoutes(time.Now())
	}
}

// noteStall records that a connection to the named member's process inc was established and
// then hung. The stall counts only if the member answers SWIM's pings.
func (m *Mesh) noteStall(name string, inc uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.roster.editPath(name, func(rec *record, p *paths.Peer) {
		p.NoteStall(now, inc, rec.member.Status != StatusAlive || m.roster.local(now).DistrustsStalls())
	})
}

// connect opens a raw stream, without TLS or a handshake.
func (t *transport) connect(ctx context.Context, addr string, to target) (net.Conn, error) {
	if to.connectTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, to.connectTimeout)
		defer cancel()
	}
	for _, g := range t.gateways() {
		if g.name == to.name {
			return t.network.DialTCP(ctx, g.addr)
		}
	}
	rt, gateways := t.route(to.name), t.gatewaysTo(to.name, to.hops)
	kind := rt.ForStream(to.reverse, len(gateways) > 0)
	if kind == paths.Direct {
		return t.connectDirectly(ctx, addr, to.name)
	}
	if rt.TriesDirect() {
		direct, cancel := context.WithTimeout(ctx, t.briefTimeout(1))
		defer cancel()
		if conn, err := t.connectDirectly(direct, addr, to.name); err == nil {
			return conn, nil
		}
	}
	if kind == paths.ReverseDial {
		return t.router.reverseDial(ctx, to.name)
	}
	return t.dialThroughAny(ctx, gateways, to)
}

// connectDirectly dials addr, which belongs to the named member unless name is empty.
func (t *transport) connectDirectly(ctx context.Context, addr, name string) (net.Conn, error) {
	conn, err := t.network.DialTCP(ctx, t.route(name).address(addr))
	if err != nil && name != "" {
		t.router.noteBlocked(name)
	}
	return conn, err
}

const (
	handshakeTrips = 3 // round trips for TCP, TLS and the hellos
	// detourTrips are the round trips of the longest detour: a reverse dial in which the target
	// reaches the rendezvous through two gateways, each of which verifies the next member.
	detourTrips = 24
)

// trips returns how long n round trips take on this node's longest link. It assumes at most
// the distance that a direct, secured dial can span.
func (t *transport) trips(n time.Duration) time.Duration {
	return n * min(time.Duration(t.distance.Load()), t.dialTimeout/2)
}

// briefTimeout limits a direct attempt of n round trips, after which a detour is tried.
func (t *transport) briefTimeout(n time.Duration) time.Duration { return 3*dialBackoff + t.trips(n) }

// detourTimeout limits a dial that takes a detour. Its fixed part allows for distant legs that
// this node cannot measure.
func (t *transport) detourTimeout() time.Duration { return 3*t.dialTimeout + t.trips(detourTrips) }

// dialTimeoutTo returns the time limit for a dial.
func (t *transport) dialTimeoutTo(to target) time.Duration {
	if t.route(to.name).ForStream(to.reverse, to.hops > 0 && len(t.gateways()) > 0) == paths.Direct {
		return t.dialTimeout
	}
	return t.detourTimeout()
}
