package strongspace

import (
	"slices"

	"github.com/meshkv/meshkv/gossip/mesh"
)

// MayBeCutOff reports whether the keyspace may have a leader that only other servers reach.
// That is so if this node has no link to one replica that the cluster considers alive, but has
// a link to another.
func (m *Manager) MayBeCutOff(name string) bool {
	e, _ := m.entries.Load(name)
	holders := m.Holders(e)
	has := func(status mesh.Status) bool {
		return slices.ContainsFunc(holders, func(member mesh.Member) bool { return member.Status == status })
	}
	return has(mesh.StatusSuspect) && has(mesh.StatusAlive)
}
