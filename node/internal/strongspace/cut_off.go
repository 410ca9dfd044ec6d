package strongspace

import (
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// MayBeCutOff reports whether the keyspace may have a leader that only other servers reach.
// That is so if the local replica is out of contact and cannot reach one replica that the
// cluster considers alive, but reaches another. The members' status alone does not show that,
// because in a sparse topology two servers need not have a link.
func (m *Manager) MayBeCutOff(name string) bool {
	space, ok := m.Local(name)
	if !ok {
		return false
	}
	e, _ := m.entries.Load(name)
	var reached, missed bool
	for _, member := range m.Holders(e) {
		if member.Status == mesh.StatusAlive && !space.CannotReach(member.Name) {
			reached = true
		} else if peers.Alive(member) {
			missed = true
		}
	}
	return reached && missed
}
