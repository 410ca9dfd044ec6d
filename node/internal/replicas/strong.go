package replicas

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/placements"
)

// updateShadow hides the replica of that name while a strong keyspace has the name, and
// otherwise reveals it.
func (s *Set) updateShadow(c placements.Change) {
	if r := s.Get(c.Name); r != nil {
		r.setShadowed(s.cfg.Placements.Exists(c.Name))
	}
}

// MirrorSynced reports whether a mirror (a read-only replica) holds a complete state of its
// strong keyspace. Normally, the mirror must have caught up with a position that the
// Raft leader announced.
//
// If no voter is alive to announce a position, it is enough that the mirror has
// received at least one change. An empty mirror never counts as synced then, because
// its only source may have been another empty mirror.
func MirrorSynced(mirror *keyspace.Keyspace, members *peers.View) bool {
	p := mirror.MirrorPosition()
	if !p.AsOf.IsZero() {
		return true
	}
	voters := members.RaftHolders(strings.TrimSuffix(mirror.Name(), keyspace.MirrorSuffix))
	return p.Seq > 0 && !slices.ContainsFunc(voters, (*peers.Member).Alive)
}
