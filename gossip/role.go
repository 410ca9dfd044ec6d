package gossip

// A Role determines which ops a keyspace pushes on a link and which it only announces.
// Each side chooses its role independently. The role affects only sending: received ops
// are accepted on every link.
type Role uint8

const (
	// RoleDirect is a link in a full mesh, of the whole keyspace or of one zone. Local
	// writes and ops that enter from another zone are pushed. Other ops are only
	// announced.
	RoleDirect Role = iota
	// RoleTree is a link to a neighbor in a sparse topology. A writer's ops are pushed
	// on it until the peer asks to stop (PRUNE), and are only announced from then on.
	RoleTree
	// RoleQuiet is a link to a peer that is not a topology neighbor. No ops are pushed
	// or announced on it; it is used only for anti-entropy.
	RoleQuiet
	// RoleBridge is the primary link to another zone. Ops are pushed, except ops that
	// came from a third zone, because that zone has its own bridge to the peer's zone.
	RoleBridge
	// RoleReserve is a backup link to another zone, for when the bridge fails. Ops are
	// announced immediately, and are sent only on request.
	RoleReserve
)

// String returns the role's name in lower case.
func (r Role) String() string {
	return [...]string{"direct", "tree", "quiet", "bridge", "reserve"}[r]
}
