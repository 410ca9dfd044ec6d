package client

import "context"

// Health describes the Raft groups of the cluster: those of the strong keyspaces, and
// that of the placement table (the cluster's list of servers and strong keyspaces). It
// is not cached: the node queries the servers after it receives the request.
type Health struct {
	// FailureTolerance is how many more servers can fail before a group loses its
	// quorum. It is negative if a quorum is already lost, and nil if it is unknown or
	// the cluster has no servers.
	FailureTolerance *int `json:"failure_tolerance"`
	// SurvivesZoneLoss reports whether every group keeps its quorum if any one zone fails.
	SurvivesZoneLoss bool `json:"survives_zone_loss"`
	// SafeToStop reports whether one more server can be taken down: FailureTolerance is
	// at least 1, and no voter is being replaced. It is true in a cluster without
	// servers.
	SafeToStop bool `json:"safe_to_stop"`
	// SeenBy names the server that queried the others, and whose view this is. In a partition,
	// a server on the other side reports something else. It is empty if no server answered.
	SeenBy string `json:"seen_by,omitempty" msgpack:",omitempty"`
	// Reasons explains why SafeToStop is false.
	Reasons  []string        `json:"reasons"`
	Problems []HealthProblem `json:"problems"` // the most serious first
	Groups   []GroupHealth   `json:"groups"`   // sorted by name
}

// A HealthProblem is something that is wrong with the Raft groups.
type HealthProblem struct {
	// Kind is "majority", "voter", "voter_change", "few_voters", "zone" or "health_unknown".
	Kind    string   `json:"kind"`
	Servers []string `json:"servers,omitempty"` // the servers concerned
	Problem string   `json:"problem"`
	Action  string   `json:"action"`
}

// GroupHealth describes one Raft group.
type GroupHealth struct {
	// Name is the name of a keyspace, of a Raft log that several keyspaces share, or
	// "_system" for the group that stores the placement table.
	Name             string          `json:"name"`
	Keyspaces        []string        `json:"keyspaces,omitempty"`
	FailureTolerance int             `json:"failure_tolerance"`
	Leader           string          `json:"leader,omitempty"` // server name
	Change           string          `json:"change,omitempty"` // the membership change in progress
	Replicas         []ReplicaHealth `json:"replicas"`
	// WantedVoters is the configured number of voters. The group has fewer if the cluster
	// lacks servers. It is 0 if the server runs version 0.5 or earlier.
	WantedVoters int `json:"wanted_voters,omitempty" msgpack:",omitempty"`
}

// ReplicaHealth describes one member of a Raft group.
type ReplicaHealth struct {
	ID     string `json:"id"` // SERVER/DISK: the server's name and the ID of its disk
	Server string `json:"server"`
	Zone   string `json:"zone,omitempty"`
	Voter  bool   `json:"voter"`
	// State is "healthy", "behind", "stopped", "unreachable" or "wiped".
	State string `json:"state"`
	Lag   uint64 `json:"lag"` // committed log entries that the replica lacks
}

// MarshalJSON encodes empty lists as [].
func (h Health) MarshalJSON() ([]byte, error) {
	type plain Health
	h.Reasons, h.Problems, h.Groups = list(h.Reasons), list(h.Problems), list(h.Groups)
	return marshalPlain(plain(h))
}

// Health returns the state of the cluster's Raft groups. Without admin permission
// on all keyspaces, Reasons, Problems and Groups are empty. A node of an older
// version returns ErrBadRequest.
func (c *Client) Health(ctx context.Context) (Health, error) {
	return documentOf[Health](c.Call(ctx, &Call{Op: OpHealth}))
}

// LeaveByForce is like Leave, but the node leaves even if it cannot hand over its
// data. It moves no replicas of strong keyspaces, so a keyspace may lose its quorum
// or its only copy. Call Leave first: its error says what would be lost.
func (c *Client) LeaveByForce(ctx context.Context) error {
	return c.do(ctx, &Call{Op: OpLeaveByForce})
}
