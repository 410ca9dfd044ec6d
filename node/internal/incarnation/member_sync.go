package incarnation

import (
	"slices"
	"sync/atomic"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A MemberSync tells the replicas whether the [Manager] has applied the member list to them. It is
// safe for concurrent use.
type MemberSync struct {
	Owners    *keyspace.Owners
	Mesh      *mesh.Mesh
	Directory *peers.Directory

	observing atomic.Bool // a membership event is being applied
}

// Applied reports whether this node has received a peer's member list, and the replicas
// no longer count any live member in it as failed. Until then, they hide the ephemeral keys of
// such a member.
func (s *MemberSync) Applied() bool {
	hidden := func(member *peers.Member) bool {
		return member.Alive() && s.Owners.Get(member.Inc).State == crdt.OwnerFailed
	}
	return s.Mesh.MembersSynced() && !slices.ContainsFunc(s.Directory.View().Others(), hidden) && !s.observing.Load()
}
