// Package knowledge decides how current a node's copy of shared data is, and on what evidence.
//
// A [Replica] is the state machine of one replica of an eventual keyspace, and a [Node] is that
// of the node as a whole. Both are pure: they perform no I/O and read no clock. Their driver,
// package node/internal/replicas, passes them observations and publishes each resulting
// [Status]. Sealing, the Raft bootstrap, authentication, readiness and the answers of all
// endpoints derive from it. docs/design/replicas.md lists the evidence that each of them needs.
package knowledge

// A Status describes one replica.
type Status struct {
	State    State
	Copy     Copy
	Evidence Evidence
	// Serves is true if the replica answers reads. A replica serves once it is complete, and
	// before that only if its node has no other replica to ask.
	Serves bool
	// Verified is true if no part of the cluster is unaccounted for. Unlike Evidence, it is also
	// true at a node that is its cluster's only member.
	Verified bool
}

// Reconciled reports whether the replica has exchanged its data with a peer, and is not waiting
// for the data of another linked peer.
func (s Status) Reconciled() bool { return s.Evidence != None && s.State != NotSynced }

// A State says whether a node may vouch for its copy of some shared data.
//
//	NotSynced -> Synced     the node has caught up with its peers, or has none
//	NotSynced -> CutOff     no peer was reached in time
//	Synced    -> CutOff     all peers have been unreachable for a while
//	CutOff    -> NotSynced  a peer is reachable again
//	CutOff    -> Synced     the unreachable peers were removed from the cluster
type State uint8

const (
	// NotSynced means that the node has not caught up with its peers yet, but expects to.
	// "Not found", an empty list and "passing" would be guesses.
	NotSynced State = iota
	// Synced means that the node has caught up with its peers, and receives their changes.
	Synced
	// CutOff means that no peer with the data is reachable. The node serves its last known
	// data, which may be stale.
	CutOff
)

// String returns the name of s for operators.
func (s State) String() string {
	return [...]string{NotSynced: "not yet synced", Synced: "synced", CutOff: "cut off"}[s]
}

// A Copy is the progress of the initial sync, in which a new replica copies the data that the
// cluster had when the replica was created.
type Copy uint8

const (
	Copying  Copy = iota // the missing data is on its way
	Stranded             // no replica that could have the missing data is reachable
	Alone                // no other replica is reachable, and the node knows of none
	Complete             // the initial sync is over, permanently
)

// Evidence is what a replica has been compared with since its node started.
type Evidence uint8

const (
	// None means that the replica has matched no other replica.
	None Evidence = iota
	// Peers means that the replica has matched another one, which may be as new or as stale as
	// itself. What it lacks may still exist elsewhere.
	Peers
	// History means that the replica has the cluster's history: it has caught up with a replica
	// that had it, or together with its peers it makes up the whole cluster.
	History
)
