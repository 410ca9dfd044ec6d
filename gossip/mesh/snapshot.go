package mesh

import (
	"cmp"
	"slices"
)

// A Snapshot is an immutable member list that all callers share.
type Snapshot struct {
	// Members is like the result of [Mesh.Members], but without RTT, Via and Direct. It must not be
	// modified.
	Members []Member

	version uint64 // roster.version when the snapshot was taken
	self    Member
}

// Snapshot returns the current member list. It returns the same pointer until a member
// changes, so periodic work can compare pointers instead of scanning all members.
func (m *Mesh) Snapshot() *Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.snapshot; s == nil || s.version != m.roster.version || !s.self.equal(m.me) || !slices.Equal(s.self.relays, m.me.relays) || s.self.Partial != m.me.Partial {
		m.snapshot = &Snapshot{Members: m.listMembers(), version: m.roster.version, self: m.me}
	}
	return m.snapshot
}

// Members returns all known members, including this node, sorted by name.
func (m *Mesh) Members() []Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	members := m.listMembers()
	for i := range members {
		m.addConnection(&members[i])
	}
	return members
}

// Member returns the element of [Mesh.Members] that has the given name.
func (m *Mesh) Member(name string) (Member, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	member := m.me
	if name != member.Name {
		rec := m.roster.records[name]
		if rec == nil {
			return Member{}, false
		}
		if member = m.roster.view(rec); member.Status == StatusUnknown || member.Status == StatusReaped {
			return Member{}, false
		}
	}
	m.addConnection(&member)
	return member, true
}

// listMembers returns all members, including this node, sorted by name. m.mu must be held.
func (m *Mesh) listMembers() []Member {
	members := m.roster.members()
	at, _ := slices.BinarySearchFunc(members, m.me.Name, func(o Member, name string) int { return cmp.Compare(o.Name, name) })
	return slices.Insert(members, at, m.me)
}

// addConnection sets the fields that describe how this node reaches the member. m.mu must
// be held.
func (m *Mesh) addConnection(member *Member) {
	if l := m.byName[member.Name]; l != nil {
		member.RTT = l.RTT()
	}
	member.Via, member.Direct = m.roster.namesOf(member.relays), m.roster.namesOf(member.direct)
}
