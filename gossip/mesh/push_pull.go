package mesh

import (
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

// MembersSynced reports whether this node has received a peer's member list, and [Mesh.Members]
// lists the live members in it and all linked peers as alive. It waits for those members for at
// most 5 s. A node that gets a link after it was isolated needs a new list.
func (m *Mesh) MembersSynced() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.roster.membersSynced(time.Now())
}

// requestJoin queues a push/pull (a full exchange of member lists) with the node at addr.
func (m *Mesh) requestJoin(addr string) { m.swim.Join(swim.Address{Addr: addr}) }

// joinIfFailed requests a push/pull with a member that answered a dial but refused the
// link because it is at its link limit. It does nothing if serf already reports the
// member as alive.
func (m *Mesh) joinIfFailed(a action) {
	m.mu.Lock()
	rec := m.roster.records[a.name]
	known := rec != nil && rec.member.Status == StatusAlive
	m.mu.Unlock()
	if !known {
		m.requestJoin(a.addr)
	}
}

// SyncMembers starts an exchange of member lists with a random linked peer. It is for a
// caller that has evidence of a member that gossip has not reported. SyncMembers returns
// false if there is no suitable peer.
func (m *Mesh) SyncMembers() bool {
	var addrs []string
	m.mu.Lock()
	for name, l := range m.byName {
		if o := m.roster.records[name].member; !l.reverse && o.Status == StatusAlive && len(o.relays) == 0 {
			addrs = append(addrs, l.Peer.Addr)
		}
	}
	m.mu.Unlock()
	if len(addrs) == 0 {
		return false
	}
	m.requestJoin(addrs[rand.IntN(len(addrs))])
	return true
}
