package client

import "time"

// Status describes one node.
type Status struct {
	Name      string
	Inc       string // incarnation (ID of this run of the process), in hex
	Version   string // meshkv version
	MeshAddr  string
	APIAddr   string
	Uptime    time.Duration
	Ready     bool
	NotReady  []string // reasons why the node is not ready
	Members   map[MemberStatus]int
	Links     []LinkStatus     // sorted by peer
	Keyspaces []KeyspaceStatus // eventual keyspaces, and read-only replicas of strong ones
	Strong    []StrongStatus   // local state of strong keyspaces, sorted by name
	Storage   StorageStatus
	Clock     ClockStatus
	Drops     map[string]uint64 // dropped items by reason; KeyspaceStatus.Drops has those of each keyspace
	Warnings  []string          // problems that an operator should investigate, as sentences; see Status.Problems
	ClusterID string            // in hex; the same on all members; empty until this node learns it
	NodeID    string            // ID of the data directory, in hex; empty for a memory-only node
	Seeds     []SeedStatus      // configured join addresses, excluding the node's own
	Speaks    string            `msgpack:",omitempty"` // protocol version in use: the newest that all members support; empty on older nodes
	Older     []string          `msgpack:",omitempty"` // members that run an older version than this node, and so hold back the protocol version in Speaks

	// ClusterName is the configured name of the cluster. It is empty on older nodes.
	ClusterName string `msgpack:",omitempty"`
	// MeshName is MeshAddr with the host name that the node advertises, or empty if it has none.
	MeshName string `msgpack:",omitempty"`

	// FailureTolerance and SafeToStop repeat two fields of Health for clients without
	// admin permission, who do not see the details in Health.
	FailureTolerance *int    `msgpack:",omitempty"` // how many more servers can fail; nil if unknown
	SafeToStop       bool    `msgpack:",omitempty"` // whether one more server can be taken down
	Health           *Health `msgpack:",omitempty"` // nil if the node is too old to report it, or if another member relayed the request

	Diagnosis *Diagnosis `msgpack:",omitempty"` // nil if unavailable, as on version 0.1.0
}

// SeedStatus describes one of a node's configured join addresses.
type SeedStatus struct {
	Addr    string `json:"addr"`
	Reached bool   `json:"reached"`           // whether a member responds at Addr
	Problem string `json:"problem,omitempty"` // why Addr was not reached, if known
}

// LinkStatus describes the connection to one peer. Queue sizes are totals over all
// keyspaces.
type LinkStatus struct {
	Peer        string        `json:"peer"`
	Addr        string        `json:"addr"`
	RTT         time.Duration `json:"-"`
	SentBytes   uint64        `json:"sent_bytes"`
	RecvBytes   uint64        `json:"recv_bytes"`
	Queued      int           `json:"queued"` // writes waiting to be sent
	QueuedBytes int           `json:"queued_bytes"`
	// Roles counts keyspaces by how they use this link to broadcast writes. The keys
	// are "direct" (the link is part of a full mesh), "tree" (it is part of a sparse
	// topology), "quiet" (it carries no broadcasts), "bridge" (it carries them to another
	// zone) and "reserve" (it is the backup of a bridge).
	Roles    map[string]int `json:"roles"`
	InSync   int            `json:"in_sync"`  // keyspaces whose Merkle roots matched the peer's at the last check
	Behind   int            `json:"behind"`   // keyspaces that dropped the writes queued for this peer; anti-entropy will deliver those writes
	Sessions int            `json:"sessions"` // anti-entropy rounds in progress
}

// KeyspaceStatus describes one node's replica of a keyspace. In the field names, an op
// is a replicated write, a cell is a stored value, element or field, and a session is
// an anti-entropy round.
type KeyspaceStatus struct {
	Name         string `json:"name"`
	Keys         int    `json:"keys"`
	Cells        int    `json:"cells"`
	Bytes        int64  `json:"bytes"`         // total size of keys and values
	Pending      int    `json:"pending"`       // deletions that arrived before the writes that they delete
	ClockEntries int    `json:"clock_entries"` // entries in the replica's version vector: one per process run (incarnation) that has written
	ClockClosed  int    `json:"clock_closed"`  // how many of the process runs in the version vector have ended
	ClockSealed  int    `json:"clock_sealed"`  // how many of the ended runs are final, which means that all members agree on their writes
	Rejected     uint64 `json:"rejected"`      // values discarded because this node was away from the cluster too long; counted since the keyspace was opened
	Watchers     int    `json:"watchers"`

	OpsIssued    uint64 `json:"ops_issued"`
	OpsApplied   uint64 `json:"ops_applied"`
	OpsDuplicate uint64 `json:"ops_duplicate"`
	QueuedOps    int    `json:"queued_ops"` // writes waiting to be sent, summed over all links
	QueuedBytes  int    `json:"queued_bytes"`
	RecentBytes  int    `json:"recent_bytes"` // size of the recent writes retained for retransmission

	Neighbours  int `json:"neighbours"`   // links on which writes are broadcast
	LinksBehind int `json:"links_behind"` // links that dropped their send queue; anti-entropy will deliver those writes
	Unequal     int `json:"unequal"`      // peers whose Merkle roots differed in at least the last two checks

	SessionsRunning  int    `json:"sessions_running"`
	SessionsDone     uint64 `json:"sessions_done"`
	SessionsAborted  uint64 `json:"sessions_aborted"`
	SessionSentBytes uint64 `json:"session_sent_bytes"`
	SessionRecvBytes uint64 `json:"session_recv_bytes"`
	// FuseHeld is the number of values whose deletion is on hold. If one anti-entropy
	// round would delete very many values, a circuit breaker keeps them until a second
	// round confirms the deletion.
	FuseHeld  int             `json:"fuse_held"`
	Bootstrap BootstrapStatus `json:"bootstrap"`
	Scrub     ScrubStatus     `json:"scrub"`

	Lag     LagStatus      `json:"lag"`     // replication lag over all writers
	Origins []OriginStatus `json:"origins"` // lag per writer, highest first, at most 20

	Diverged    bool               `json:"diverged"` // whether Divergences is non-empty
	Divergences []DivergenceStatus `json:"divergences"`
	Drops       map[string]uint64  `json:"drops"` // dropped items by reason

	Refused map[string]uint64 `json:"refused"` // client writes that the keyspace settings rejected, by reason
	Invalid uint64            `json:"invalid"` // values replicated from other nodes that violate the settings

	// Joining is set until the replica has completed its initial sync. Versions before
	// 0.3 do not report it.
	Joining bool `json:"joining,omitempty" msgpack:",omitempty"`
	// Conflicts counts the keys that have concurrent values, of which reads return only the
	// newest. [ListOptions.Conflicts] lists them. Above 1,000, the count may include keys whose
	// other values have expired. Versions before 0.5 do not report it.
	Conflicts int `json:"conflicts,omitempty" msgpack:",omitempty"`
}

// StrongStatus describes one node's replica of a strong keyspace, and how stale its
// local reads and watches may be.
type StrongStatus struct {
	Name string `json:"name"`
	// Role is the replica's Raft state ("leader", "follower" or "candidate"), or "copy"
	// for a read-only replica that is updated by gossip.
	Role     string `json:"role"`
	Leader   string `json:"leader,omitempty"` // the current leader, as far as this replica knows
	Revision uint64 `json:"revision"`         // latest revision applied on this node
	// Behind is the number of log entries that this node knows about but does not have
	// yet. A read-only replica counts changes instead of log entries.
	Behind uint64 `json:"behind"`
	// Age is how long ago the replica was last known to be up to date, which bounds its
	// staleness. For a Raft replica, it is the time since the last contact with the
	// leader. For a read-only replica, it is the age of the state that the replica
	// received. It is negative if unknown.
	Age time.Duration `json:"-"`
}

// BootstrapStatus is the progress of filling an empty replica from a peer.
type BootstrapStatus struct {
	Running bool   `json:"running"`
	Peer    string `json:"peer,omitempty"` // the peer that supplies the data
	Done    int    `json:"done"`           // values received so far
	Total   int    `json:"total"`          // values that the peer had at the start; 0 if not known yet
}

// ScrubStatus reports on the periodic verification of the Merkle trees against the
// stored data.
type ScrubStatus struct {
	Runs        uint64 `json:"runs"`
	Differences uint64 `json:"differences"` // mismatches between stored values and their hashes that were repaired
}

// LagStatus describes replication lag: the age of writes on arrival, measured between
// the writer's clock and this node's.
type LagStatus struct {
	Count    uint64        // number of writes that P50 and P99 are based on: those of roughly the last five minutes
	P50, P99 time.Duration // median and 99th percentile, overestimated by at most a factor of √2; 0 if Count is 0
}

// OriginStatus is the replication lag of the writes from one node.
type OriginStatus struct {
	Name  string    // node name; if that is unknown, the hex ID of the node's process run
	Heard time.Time // when the node's latest write or heartbeat arrived
	LagStatus
}

// DivergenceStatus is an alarm: a peer's replica differs from this node's, and
// anti-entropy is not resolving the difference.
type DivergenceStatus struct {
	Peer   string
	Since  time.Time
	Reason string
	Keys   []string // a sample of the keys that differed in the last anti-entropy round
}

// ClockStatus compares this node's clock with those of its neighbors.
type ClockStatus struct {
	Offset     time.Duration // median offset of the neighbors' clocks from this node's
	Neighbours int           // number of neighbors compared
}

// StorageStatus is the state of the disk store.
type StorageStatus struct {
	Path     string        `json:"path"`      // empty for a memory-only node
	Bytes    int64         `json:"bytes"`     // size on disk
	Lag      time.Duration `json:"-"`         // age of the oldest change that is not on disk
	LogBytes int64         `json:"log_bytes"` // size of the write-ahead log since the last checkpoint
	Commits  uint64        `json:"commits"`
	Backlog  int64         `json:"backlog_bytes"` // bytes that are not on disk yet
}
