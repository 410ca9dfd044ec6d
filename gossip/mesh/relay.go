package mesh

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/model/protocol"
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
	maxRelays            = 3           // relays per undialable member
	maxDirect            = 8           // elements of Member.Direct
	relayUpdateInterval  = time.Second // minimum time between updates of the published relays
	maxRelayDialFailures = 3           // consecutive failed dials after which another relay is preferred
)

// memberID returns the short ID that stands for a member name in serf tags and packets,
// where space is limited.
func memberID(name string) uint64 { return xxhash.Sum64String(name) }

// publishedRelays are the relays that this node has announced. Mesh.mu protects them.
type publishedRelays struct {
	names []string // sorted
	tag   string   // the value of tagRelays
	at    time.Time
}

// natExpected reports whether peers cannot dial this node because it is behind NAT,
// which needs no operator action. It returns false if the operator set the advertised
// address explicitly, because peers should then be able to reach that address, unless
// this node is partially connected. m.mu must be held.
func (m *Mesh) natExpected() bool {
	return m.roster.inbound.BehindNAT && m.cfg.Advertise == "" || m.roster.partial()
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
func (r *roster) liveRelays(rec *record) (relays []swim.Address) {
	for _, id := range rec.member.relays {
		if relay := r.ids[id]; relay != nil && relay.member.Status == StatusAlive {
			relays = append(relays, swim.Address{Name: relay.member.Name, Addr: relay.member.Addr})
		}
	}
	return relays
}

// chooseRelays selects this node's relays if the node is undialable or partially
// connected. If the selection changes, the node publishes it in its serf tags. m.mu must
// be held.
func (m *Mesh) chooseRelays(now time.Time) {
	partial := m.roster.partial()
	needed := partial || m.roster.inbound.Undialable
	if !needed {
		m.roster.relays = nil
	}
	var relays []string
	if needed {
		var candidates []string
		if partial {
			candidates = m.roster.gatewayRelays()
		} else {
			candidates = m.roster.relayCandidates(m.roster.relayRecords())
		}
		m.roster.relays = overlay.Relays(m.self.name, candidates, maxRelays)
		linked := slices.DeleteFunc(candidates, func(name string) bool { return m.byName[name] == nil })
		stalled := func(name string) bool { return m.roster.records[name].path.Stalled() }
		if working := slices.DeleteFunc(slices.Clone(linked), stalled); len(working) > 0 {
			linked = working
		}
		near, far := paths.Nearest(linked, m.relays.names, m.distance)
		relays = overlay.Relays(m.self.name, near, maxRelays)
		relays = append(relays, overlay.Relays(m.self.name, far, maxRelays-len(relays))...)
		if len(relays) == 0 { // the lack of relays is most likely temporary, so keep the published ones
			return
		}
		slices.Sort(relays)
	}
	tag := relaysTag(relays, needed && m.natExpected())
	if partial {
		tag = partialMark + tag
	}
	if now.Sub(m.relays.at) < relayUpdateInterval {
		return
	}
	if direct := m.directServers(needed); !slices.Equal(direct, m.me.direct) {
		m.me.direct, m.relays.at = direct, now
		m.updateTags()
	}
	if tag == m.relays.tag {
		return
	}
	m.relays = publishedRelays{relays, tag, now}
	m.me.relays, _ = parseRelays(tag)
	m.me.Partial = partial
	m.cfg.Logger.Info("updated the relays: the nodes that forward traffic to this node because it cannot be dialed directly", "peers", strings.Join(relays, " "), "gateways", partial)
	m.updateTags()
	if len(relays) > 0 && !m.local().Large { // catch up on the gossip that did not reach this node
		m.requestJoin(m.byName[relays[0]].Peer.Addr)
	}
}

// distance returns the shortest round trip of the link to the named member, or 0 if it is unknown.
// Unlike the current round trip, it does not rise with the load. m.mu must be held.
func (m *Mesh) distance(name string) time.Duration {
	if l := m.byName[name]; l != nil {
		return time.Duration(l.minRTT.Load())
	}
	return 0
}

// directServers returns the IDs for this node's Member.Direct. m.mu must be held.
func (m *Mesh) directServers(relayed bool) (ids []uint64) {
	const server = "server" // the role
	if !relayed || !slices.Contains(m.me.Roles, server) {
		return nil
	}
	for _, rec := range m.roster.activeRecords() {
		l := m.byName[rec.member.Name]
		direct := l != nil && (l.direct || !l.dialed && !l.reverse && !l.addrMismatch)
		if direct && len(ids) < maxDirect && slices.Contains(rec.member.Roles, server) {
			ids = append(ids, rec.id)
		}
	}
	return ids
}

// relayCandidates returns the live, dialable members in records that support relaying.
// Members that this node fails to link to, or whose connections hang, only fill the list up
// to maxRelays, so that they cannot displace a working member.
func (r *roster) relayCandidates(records []*record) (names []string) {
	var fallback []string
	for _, rec := range records {
		m := rec.member
		canRelay := m.Status == StatusAlive && m.Level >= protocol.Relays && len(m.relays) == 0
		refusesLinks := rec.link == nil && (rec.full || rec.fails >= maxRelayDialFailures)
		switch {
		case !canRelay, rec.path.DialOut() == paths.Missed:
		case refusesLinks, rec.path.Stalled():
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
	return parseIDs(tag, maxRelays), slices.Contains(strings.Split(tag, "."), natExpectedMark)
}

func joinIDs(ids []uint64) string {
	parts := make([]string, len(ids))
	for i, id := range ids {
		parts[i] = strconv.FormatUint(id, 36)
	}
	return strings.Join(parts, ".")
}

// parseIDs returns the first limit elements of the output of joinIDs that are well formed.
func parseIDs(tag string, limit int) (ids []uint64) {
	for part := range strings.SplitSeq(tag, ".") {
		if id, err := strconv.ParseUint(part, 36, 64); err == nil && len(ids) < limit {
			ids = append(ids, id)
		}
	}
	return ids
}
