package mesh

import (
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// This file connects package relays to the mesh. None of it is active in a cluster where all
// members are dialable.

const (
	maxDirect            = 8 // elements of Member.Direct
	maxRelayDialFailures = 3 // consecutive failed dials after which another relay is preferred
)

// natExpected reports whether peers cannot dial this node because it is behind NAT,
// which needs no operator action. It returns false if the operator set the advertised
// address explicitly, because peers should then be able to reach that address, unless
// this node is partially connected. m.mu must be held.
func (m *Mesh) natExpected() bool {
	return m.roster.inbound.BehindNAT && m.cfg.Advertise == "" || m.roster.search.Partial()
}

// updateInbound concludes from the peers' dial-backs whether this node can be dialed.
func (r *roster) updateInbound() {
	reached, missed := false, false
	for _, rec := range r.activeRecords() {
		if rec.member.Partial { // the peer fails to dial others too
			rec.path.DialIn = paths.Untested
		}
		if len(rec.member.relays) == 0 {
			reached, missed = reached || rec.path.DialIn == paths.Reached, missed || rec.path.DialIn == paths.Missed
		}
	}
	r.inbound.Update(reached, missed)
}

// liveRelays returns the live members among the relays that rec's member publishes.
func (r *roster) liveRelays(rec *record) (live []swim.Address) {
	for _, id := range rec.member.relays {
		if relay := r.ids[id]; relay != nil && relay.member.Status == StatusAlive {
			live = append(live, swim.Address{Name: relay.member.Name, Addr: relay.member.Addr})
		}
	}
	return live
}

// chooseRelays selects this node's relays if the node is undialable or partially
// connected. If the selection changes, the node publishes it in its serf tags. m.mu must
// be held.
func (m *Mesh) chooseRelays(now time.Time) {
	r := m.roster
	need := relays.Need{Partial: r.search.Partial(), NATExpected: m.natExpected()}
	var change relays.Change
	switch {
	case need.Partial:
		need.Candidates, need.Direct = r.search.Relays(r.searchMember), m.directServers()
		change = r.relays.Choose(now, need, m.relayLink)
	case r.inbound.Undialable:
		need.Candidates, need.Direct = r.relayCandidates(r.relayRecords()), m.directServers()
		change = r.relays.Choose(now, need, m.relayLink)
	default:
		change = r.relays.Withdraw(now)
	}
	if change.Direct {
		m.me.direct = r.relays.Direct()
		m.updateTags()
	}
	if !change.Tag {
		return
	}
	names := r.relays.Published()
	m.me.relays, m.me.Partial = relays.ParseTag(r.relays.Tag()).Relays, need.Partial
	m.cfg.Logger.Info("updated the relays: the nodes that forward traffic to this node because it cannot be dialed directly", "peers", strings.Join(names, " "), "gateways", need.Partial)
	m.updateTags()
	if len(names) > 0 && !m.local().Large { // catch up on the gossip that did not reach this node
		m.requestJoin(m.byName[names[0]].Peer.Addr)
	}
}

// relayLink implements relays.Links. m.mu must be held.
func (m *Mesh) relayLink(name string) relays.Link {
	l := m.byName[name]
	if l == nil {
		return relays.Link{}
	}
	return relays.Link{Open: true, Active: l.active(), Stalled: m.roster.records[name].path.Stalled(), Distance: time.Duration(l.minRTT.Load())}
}

// directServers returns the IDs for this node's Member.Direct. m.mu must be held.
func (m *Mesh) directServers() (ids []uint64) {
	if !slices.Contains(m.me.Roles, serverRole) {
		return nil
	}
	for _, rec := range m.roster.activeRecords() {
		l := m.byName[rec.member.Name]
		direct := l != nil && (l.direct || !l.dialed && !l.reverse && !l.addrMismatch)
		if direct && len(ids) < maxDirect && slices.Contains(rec.member.Roles, serverRole) {
			ids = append(ids, rec.id)
		}
	}
	return ids
}

// relayCandidates returns the live, dialable members in records that support relaying.
// A member counts as unreliable if this node fails to link to it, or its connections hang.
func (r *roster) relayCandidates(records []*record) []string {
	var working, unreliable []string
	for _, rec := range records {
		m := rec.member
		canRelay := m.Status == StatusAlive && m.Level >= protocol.Relays && len(m.relays) == 0
		refusesLinks := rec.link == nil && (rec.full || rec.fails >= maxRelayDialFailures)
		switch {
		case !canRelay, rec.path.DialOut() == paths.Missed:
		case refusesLinks, rec.path.Stalled():
			unreliable = append(unreliable, m.Name)
		default:
			working = append(working, m.Name)
		}
	}
	return relays.Candidates(r.self.name, working, unreliable)
}

// namesOf returns the names of the known members with the given IDs.
func (r *roster) namesOf(ids []uint64) (names []string) {
	for _, id := range ids {
		if rec := r.ids[id]; rec != nil {
			names = append(names, rec.member.Name)
		} else if id == relays.ID(r.self.name) {
			names = append(names, r.self.name)
		}
	}
	return names
}
