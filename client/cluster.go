package client

import (
	"context"
	"time"
)

// A Cluster is the entry point to meshkv. Both an embedded node and a remote [Client]
// implement it. It is safe for concurrent use.
type Cluster interface {
	// Keyspace opens a keyspace. If no strong keyspace has that name, it opens an
	// eventual keyspace, which is created on first use. Keyspace returns ErrBadRequest
	// if the name does not match [a-z0-9][a-z0-9._-]{0,62}.
	Keyspace(ctx context.Context, name string) (Keyspace, error)
	// Strong opens an existing strong keyspace. If there is none with that name, either
	// Strong or the first call on the handle returns ErrNeedsStrong or ErrNotFound, or
	// ErrJoining while the node is new or cut off from the servers, and so cannot tell. The
	// same name always yields the same handle. Closing the Cluster ends the handle's
	// default session, and so releases the locks that were acquired through it.
	Strong(ctx context.Context, name string) (Strong, error)
	StrongAdmin
	// Keyspaces describes the keyspaces of which the node has a replica, sorted by
	// name.
	Keyspaces(ctx context.Context) ([]KeyspaceInfo, error)
	// Members returns the known members of the cluster, sorted by name.
	Members(ctx context.Context) ([]Member, error)
	// Status describes the node that executes the call.
	Status(ctx context.Context) (Status, error)
	// Leave makes the serving node leave the cluster permanently and shut down.
	Leave(ctx context.Context) error
	// ForceLeave marks a failed member as having left. Its ephemeral entries are
	// removed permanently. ForceLeave succeeds if the member has already left. It
	// returns ErrBadRequest if the member is alive, and ErrNotFound if it is unknown.
	ForceLeave(ctx context.Context, name string) error
}

// MemberStatus is a member's liveness, as seen by the node that reports it.
type MemberStatus string

// The statuses of a member.
const (
	MemberAlive   MemberStatus = "alive"
	MemberSuspect MemberStatus = "suspect"
	MemberFailed  MemberStatus = "failed"
	MemberLeft    MemberStatus = "left"
)

// A Member is one node of the cluster.
type Member struct {
	Name    string        `json:"name"`
	Addr    string        `json:"addr"`               // host:port of the mesh port
	APIAddr string        `json:"api_addr,omitempty"` // host:port of the API; empty if disabled or unknown
	Status  MemberStatus  `json:"status"`
	Zone    string        `json:"zone"`
	Roles   []string      `json:"roles"`
	Inc     string        `json:"inc"` // incarnation (ID of this run of the process), in hex
	RTT     time.Duration `json:"-"`   // estimated round-trip time; 0 if unknown

	// Meta is the member's metadata: Config.Meta of package node, as changed by UpdateMeta. It is
	// empty if the member or the reporting node runs version 0.4 or earlier, and for a client of a
	// secured cluster that may read no service.
	Meta map[string]string `json:"meta,omitempty" msgpack:",omitempty"`
	// Self is true for the node that reports the list, unless it runs version 0.4 or earlier. A
	// [Membership] sets it for those versions too.
	Self bool `json:"-" msgpack:",omitempty"`

	// Stopped is true if the member is suspect or failed because its process stopped cleanly.
	// It is false for a crash, and if either node runs version 0.4 or earlier.
	Stopped bool `json:"stopped,omitempty" msgpack:",omitempty"`
	// LastSeen is when the reporting node declared the member failed. Their last contact was
	// earlier, especially if many members failed at once. It is zero unless the member is failed. It is also zero if the reporting node
	// has not seen the member since its own start, or runs version 0.4 or earlier.
	LastSeen time.Time `json:"last_seen,omitzero" msgpack:",omitempty"`

	// Connection says how the member is connected. It is empty if the other members reach
	// it directly, and on nodes of version 0.3 or earlier.
	Connection MemberConnection `json:"connection,omitempty" msgpack:",omitempty"`
	// Via names the members that carry the traffic if Connection is not empty.
	Via []string `json:"via,omitempty" msgpack:",omitempty"`

	// Participation is how a node tells a [Membership] its own state: "joining", "taking part", "cut
	// off" or "draining". It is empty for the other members, in the result of Cluster.Members, and
	// if the node runs version 0.5 or earlier.
	Participation string `json:"-" msgpack:",omitempty"`
}

// A MemberConnection says why a member's traffic passes through other members.
type MemberConnection string

const (
	// ConnectionRelay is a member that accepts no connections, such as one behind NAT.
	ConnectionRelay MemberConnection = "relay"
	// ConnectionGateway is a member that reaches only some of the others.
	ConnectionGateway MemberConnection = "gateway"
)
