package mesh

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/memberlist"

	"github.com/meshkv/meshkv/gossip/overlay"
)

// A member is undialable if peers cannot connect to its advertised address, because the
// member is behind NAT or behind a firewall that allows only outbound connections. Such
// a member keeps links to a few dialable members, called its relays, and publishes
// their IDs in a serf tag. A peer that has a link to the member sends packets over that
// link. Other peers send packets through a relay. To open a stream, a peer asks the
// member to dial out (a reverse dial); see rendezvous.go.
//
// None of this is active in a cluster where all members are dialable.

const (
	levelRelays          = 2               // first protocol level at which a node can forward packets for a member that cannot be dialed
	maxRelays            = 3               // relays per undialable member
	relayUpdateInterval  = time.Second     // minimum time between updates of the published relays
	maxRelayDialFailures = 3               // consecutive failed dials after which another relay is preferred
	relayGracePeriod     = 5 * time.Second // a failure to dial a peer's advertised address is reported only once the link is this old
	// directDialTimeout limits a direct dial to an undialable member. Such a dial is
	// worth trying because it works from inside the member's network.
	directDialTimeout = dialBackoff * 3
)

// memberID returns the short ID that stands for a member name in serf tags and packets,
// where space is limited.
func memberID(name string) uint64 { return xxhash.Sum64String(name) }

// natState records whether this node is undialable, and which relays it uses. Mesh.mu
// protects it.
type natState struct {
	undialable bool
	behindNAT  bool     // a peer saw this node dial from an address other than the advertised one
	relays     []string // names of the published relays, sorted
	tag        string   // published value of tagRelays
	published  time.Time
}

// natExpected reports whether peers cannot dial this node because it is behind NAT,
// which needs no operator action. It returns false if the operator set the advertised
// address explicitly, because peers should then be able to reach that address, unless
// this node is partially connected. m.mu must be held.
func (m *Mesh) natExpected() bool {
	return m.nat.behindNAT && m.cfg.Advertise == "" || m.roster.partial()
}

// A route describes how to reach a member when direct connections fail in at least one
// direction.
type route struct {
	id         uint64
	link       *Link                // link over which to tunnel packets; if nil, packets go through the member's relays
	relays     []memberlist.Address // the member's live relays, used round-robin
	undialable bool                 // the member cannot be dialed, so it may have to be asked to open connections itself
	skipDirect bool                 // the member's address is unreachable or leads to another node
}

// A routeTable holds the routes to all members that need one. It is immutable once
// published.
type routeTable struct {
	byName   map[string]*route
	links    map[uint64]*Link // links to undialable members by member ID, for forwarding packets
	gateways []gatewayRoute   // empty unless this node is partially connected
}

// updateRoutes recomputes this node's NAT state, its relays and the route table. m.mu
// must be held.
func (m *Mesh) updateRoutes(now time.Time) {
	m.large.Store(m.roster.alive > overlay.MaxComplete)
	m.updateNATState()
	m.chooseRelays(now)
	var found *routeTable
	if m.roster.partial() {
		found = &routeTable{byName: make(map[string]*route), links: make(map[uint64]*Link), gateways: m.gatewayRoutes()}
	}
	for _, rec := range m.roster.activeRecords() {
		rt, l := m.routeTo(rec), m.byName[rec.member.Name]
		relays := l != nil && l.Peer.Level >= levelRelays && len(rec.member.relays) > 0 // the peer uses relays, and this node may be one of them
		if rt == nil && !relays {
			continue
		}
		if found == nil {
			found = &routeTable{byName: make(map[string]*route), links: make(map[uint64]*Link)}
		}
		if rt != nil {
			found.byName[rec.member.Name] = rt
		}
		if relays || rt.link != nil {
			found.links[rec.id] = l
		}
	}
	m.transport.routes.Store(found)
}

// routeTo returns the indirect route to rec's member, or nil if the direct path works
// or there is no alternative.
func (m *Mesh) routeTo(rec *record) *route {
	name, partial := rec.member.Name, m.roster.partial()
	skipDirect := rec.unreachableInc != 0 && rec.unreachableInc == rec.member.Inc
	needsGateway := partial && skipDirect
	if len(rec.member.relays) == 0 && m.byName[name] == nil && !needsGateway {
		return nil
	}
	rt := &route{id: rec.id, undialable: len(rec.member.relays) > 0, skipDirect: skipDirect}
	if l := m.byName[name]; l != nil {
		inc, unreachable := m.dialBacks.unreachable[name]
		reached, asked := m.dialBacks.reached[name]
		unreachable = unreachable && inc == l.Peer.Inc
		rt.skipDirect = rt.skipDirect || unreachable
		rt.undialable = (rt.undialable || unreachable) && !l.direct
		if !partial && !rt.undialable && !l.reverse && (reached || !asked) && (!l.addrMismatch || l.dialBackOK.Load()) {
			return nil
		}
		if l.Peer.Level >= levelRelays {
			rt.link = l
		}
	}
	for _, id := range rec.member.relays {
		if relay := m.roster.ids[id]; relay != nil && relay.member.Status == StatusAlive {
			rt.relays = append(rt.relays, memberlist.Address{Name: relay.member.Name, Addr: relay.member.Addr})
		}
	}
	if rt.link == nil && len(rt.relays) == 0 && !needsGateway {
		return nil
	}
	return rt
}

// noteUnreachable records that dialing the named member's address failed or reached
// another node. (Machines behind different NATs may have the same address.) If the
// member uses relays or this node uses gateways, later connections skip the direct dial.
func (m *Mesh) noteUnreachable(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.noteBlocked(time.Now(), name)
	if rec := m.roster.records[name]; rec != nil && (len(rec.member.relays) > 0 || m.roster.partial()) && rec.unreachableInc != rec.member.Inc {
		rec.unreachableInc, m.roster.active.stale = rec.member.Inc, true
		m.updateRoutes(time.Now())
	}
}

// updateNATState marks this node as undialable if a dialable peer failed to connect to
// this node's advertised address. m.mu must be held.
func (m *Mesh) updateNATState() {
	reached, missed := false, false
	for name, ok := range m.dialBacks.reached {
		switch rec := m.roster.records[name]; {
		case rec == nil:
		case rec.member.Partial: // the peer fails to dial others too
			delete(m.dialBacks.reached, name)
		case len(rec.member.relays) == 0:
			reached, missed = reached || ok, missed || !ok
		}
	}
	if reached || missed { // if no peer has tested our address yet, keep the previous state
		m.nat.undialable = missed
		m.nat.behindNAT = m.nat.behindNAT && missed
	}
}

// chooseRelays selects this node's relays if the node is undialable or partially
// connected. If the selection changes, the node publishes it in its serf tags. m.mu must
// be held.
func (m *Mesh) chooseRelays(now time.Time) {
	nat, partial := &m.nat, m.roster.partial()
	if !partial && !nat.undialable {
		if m.roster.relays = nil; nat.relays == nil {
			return
		}
	}
	var relays []string
	if partial || nat.undialable {
		var candidates []string
		if partial {
			candidates = m.roster.gatewayRelays()
		} else {
			candidates = m.roster.relayCandidates(m.roster.relayRecords(), m.dialBacks.unreachable)
		}
		m.roster.relays = overlay.Relays(m.self.name, candidates, maxRelays)
		linked := slices.DeleteFunc(candidates, func(name string) bool { return m.byName[name] == nil })
		stalled := func(name string) bool { return m.roster.records[name].stalled }
		if working := slices.DeleteFunc(slices.Clone(linked), stalled); len(working) > 0 {
			linked = working
		}
		relays = overlay.Relays(m.self.name, linked, maxRelays)
		if len(relays) == 0 { // the lack of relays is most likely temporary, so keep the published ones
			return
		}
		slices.Sort(relays)
	}
	tag := relaysTag(relays, m.natExpected())
	if partial {
		tag = partialMark + tag
	}
	if tag == nat.tag || now.Sub(nat.published) < relayUpdateInterval {
		return
	}
	nat.relays, nat.tag, nat.published = relays, tag, now
	m.me.relays, _ = parseRelays(tag)
	m.me.Partial = partial
	m.cfg.Logger.Info("updated the relays: the nodes that forward traffic to this node because it cannot be dialed directly", "peers", strings.Join(relays, " "), "gateways", partial)
	m.updateTags()
	if len(relays) > 0 && !m.large.Load() { // catch up on the gossip that did not reach this node
		m.requestJoin(m.byName[relays[0]].Peer.Addr)
	}
}

// relayCandidates returns the live, dialable members in records that support relaying.
// Members that this node fails to link to, or whose connections hang, only fill the list up
// to maxRelays, so that they cannot displace a working member.
func (r *roster) relayCandidates(records []*record, unreachable map[string]uint64) (names []string) {
	var fallback []string
	for _, rec := range records {
		m := rec.member
		switch inc, found := unreachable[m.Name]; {
		case m.Status != StatusAlive || m.Level < levelRelays || len(m.relays) > 0 || found && inc == m.Inc:
		case rec.stalled, rec.link == nil && (rec.full || rec.fails >= maxRelayDialFailures):
			fallback = append(fallback, m.Name)
		default:
			names = append(names, m.Name)
		}
	}
	if len(names) < maxRelays {
		names = append(names, overlay.Relays(r.self.name, fallback, maxRelays-len(names))...)
	}
	return names
}

// natExpectedMark is put at the start of a node's list of relays (the serf tag
// tagRelays) to tell peers that the node is behind NAT, so that they do not warn about
// failing to dial it.
const natExpectedMark = "-"

// partialMark precedes the relays of a partially connected node. Versions without
// gateways ignore it as a malformed element.
const partialMark = "+."

// namesOf returns the names of the known members with the given IDs.
func (r *roster) namesOf(ids []uint64) (names []string) {
	for _, id := range ids {
		if rec := r.ids[id]; rec != nil {
			names = append(names, rec.member.Name)
		} else if id == memberID(r.self.name) {
			names = append(names, r.self.name)
		}
	}
	return names
}

func relaysTag(relays []string, natExpected bool) string {
	parts := make([]string, 0, 1+maxRelays)
	if natExpected {
		parts = append(parts, natExpectedMark)
	}
	for _, name := range relays {
		parts = append(parts, strconv.FormatUint(memberID(name), 36))
	}
	return strings.Join(parts, ".")
}

// parseRelays decodes the output of relaysTag, ignoring malformed elements.
func parseRelays(tag string) (ids []uint64, natExpected bool) {
	for part := range strings.SplitSeq(tag, ".") {
		if id, err := strconv.ParseUint(part, 36, 64); err == nil && len(ids) < maxRelays {
			ids = append(ids, id)
		}
		natExpected = natExpected || part == natExpectedMark
	}
	return ids, natExpected
}
