package mesh

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

const (
	// listLifetime is how long a node may be without a link before it needs a peer's member list again.
	listLifetime = 5 * time.Second
	// revivalTimeout limits the wait for serf to report the members that a peer lists as alive. A
	// member that this node has declared dead must refute that first, and may have crashed since.
	revivalTimeout = 5 * time.Second
)

// A listSync tracks how the roster catches up with the member lists of its peers, after the node
// has started or was isolated. Until it has caught up, healthy members are missing or failed.
type listSync struct {
	received    time.Time         // when the first list arrived; zero while the node needs one
	expected    map[string]uint64 // the incarnations that peers list as alive, by member name
	lastContact time.Time         // when a link last closed, or a list last arrived
}

// needsList reports whether no member list has arrived since the node started or was isolated.
func (r *roster) needsList() bool { return r.lists.received.IsZero() }

// expireList discards the progress of a node that has been isolated. It must be called before a
// new link or list is recorded.
func (r *roster) expireList(now time.Time) {
	if r.links == 0 && now.Sub(r.lists.lastContact) > listLifetime {
		r.lists = listSync{}
	}
}

// noteList records the live members of a peer's list, which serf is about to merge.
func (r *roster) noteList(now time.Time, alive []swim.Node) {
	r.expireList(now)
	s := &r.lists
	s.lastContact = now
	if r.needsList() {
		s.received, s.expected = now, make(map[string]uint64)
	}
	if now.Sub(s.received) >= revivalTimeout {
		return
	}
	for _, n := range alive {
		inc := memberOf(n.Name, n.Addr.String(), n.Tags, StatusAlive).Inc
		if n.Name != r.self.name && !r.accountsFor(n.Name, inc) {
			s.expected[n.Name] = max(s.expected[n.Name], inc)
		}
	}
}

// accountsFor reports whether serf has reported the process inc of the named member, or a later
// one, as alive or as having left.
func (r *roster) accountsFor(name string, inc uint64) bool {
	rec := r.records[name]
	return rec != nil && rec.member.Inc >= inc && (rec.member.Status == StatusAlive || rec.member.Status == StatusLeft)
}

// membersSynced implements [Mesh.MembersSynced].
func (r *roster) membersSynced(now time.Time) bool {
	if r.needsList() {
		return false
	}
	if now.Sub(r.lists.received) >= revivalTimeout {
		return true
	}
	for name, inc := range r.lists.expected {
		if !r.accountsFor(name, inc) {
			return false
		}
	}
	// If a linked peer is missing, the list may have come from a node that was isolated too.
	return !slices.ContainsFunc(r.activeRecords(), func(rec *record) bool {
		return rec.link != nil && !r.accountsFor(rec.member.Name, 0)
	})
}
