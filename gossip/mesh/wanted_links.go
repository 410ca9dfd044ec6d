package mesh

import (
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// fullRetryInterval is the time between dials of a peer that is at its link limit.
const fullRetryInterval = 10 * time.Second

// Want sets the peers to which this node wants links. Unknown names are harmless. Until
// Want is first called, the node wants links to all members.
//
// Each side of a link notifies the other whether it wants the link. A link is closed
// once neither side has wanted it for the duration LinkSurplus. The delay avoids new
// handshakes on every change of the topology. Inbound links are accepted whether or not
// this node wants them. The absence of an unwanted link does not make a member suspect.
func (m *Mesh) Want(names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.roster.setWant(names) {
		m.updateWanted()
		wait.Notify(m.activity)
	}
}

// updateWanted records on every link whether this node wants that link, and whether it
// follows a stall. m.mu must be held.
func (m *Mesh) updateWanted() {
	for name, l := range m.byName {
		rec := m.roster.records[name]
		l.setWanted(m.roster.needsLink(rec))
		l.afterStall.Store(rec.path.Stalled())
	}
}

// setWant replaces the set of wanted peers and reports whether it changed.
func (r *roster) setWant(names []string) bool {
	before := r.want
	r.want = make(map[string]struct{}, len(names))
	for _, name := range names {
		r.want[name] = struct{}{}
	}
	changed := before == nil || !maps.Equal(before, r.want)
	r.active.stale = r.active.stale || changed
	return changed
}

// wants reports whether this node wants a link to the named peer.
func (r *roster) wants(name string) bool {
	if r.want == nil {
		return true
	}
	_, ok := r.want[name]
	return ok || slices.Contains(r.relays.Wanted(), name) || r.search.IsGateway(name)
}

// needsLink reports whether this node wants to keep its existing link to rec's peer. It
// keeps the links requested with Want. It also keeps a link to a process that serf does
// not know yet, because without the link this node would forget the peer and never join
// it, and the link to an isolated member. A node that lacks most of the links that it wants
// keeps all that it has.
func (r *roster) needsLink(rec *record) bool {
	return r.wants(rec.member.Name) || r.needsJoin(rec) || rec.member.reportsIsolation || r.search.KeepsLinks()
}

// setPeerWants records whether the named peer wants to keep its link to this node.
func (r *roster) setPeerWants(name string, yes bool) {
	if rec := r.records[name]; rec != nil && rec.link != nil {
		rec.link.wanted = yes
	}
}

// unwantedSince updates and returns the time at which both sides stopped wanting rec's
// link. The time is zero if either side wants the link.
func (r *roster) unwantedSince(now time.Time, rec *record) time.Time {
	l := rec.link
	if l.wanted || r.needsLink(rec) {
		l.unwantedSince = time.Time{}
	} else if l.unwantedSince.IsZero() {
		l.unwantedSince = now
	}
	return l.unwantedSince
}

// surplusDelay returns how long to keep a link that neither side wants. In a mass start, the
// links of nodes that have already joined would otherwise take all of a seed's CPU time.
func (r *roster) surplusDelay(now time.Time) time.Duration {
	if r.links > 2*overlay.MaxComplete && r.local(now).ShedsLoad() {
		return r.timing.LinkSurplus / 10
	}
	return r.timing.LinkSurplus
}

// evictionCandidate returns the peer whose link has been unwanted for the longest time,
// or "" if all links are wanted.
func (r *roster) evictionCandidate(now time.Time) string {
	var name string
	var since time.Time
	for _, rec := range r.activeRecords() {
		if rec.link == nil {
			continue
		}
		if at := r.unwantedSince(now, rec); !at.IsZero() && (name == "" || at.Before(since)) {
			name, since = rec.member.Name, at
		}
	}
	return name
}
