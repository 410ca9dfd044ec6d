package holdings

// An Effect is an action that the driver must execute.
type Effect interface{ effect() }

type (
	// Open opens a replica, replacing any other replica of the same name. Joins is true
	// if other nodes already have data, which the replica must fetch in an initial
	// sync. Early is true if the keyspace is provisional, meaning that this node is
	// creating it before it has learned from a peer which keyspaces exist.
	Open struct {
		ID           ID
		Joins, Early bool
	}
	// Drop deletes the local replica. The field Removed is true if the keyspace was
	// removed from the whole cluster.
	Drop struct {
		ID      ID
		Removed bool
	}
	// Up starts to replicate a keyspace over the link to a peer.
	Up struct {
		Peer string
		ID   ID
	}
	// Down stops replicating a keyspace over the link to a peer.
	Down struct {
		Peer string
		ID   ID
	}
	// Announce sends the list of keyspaces that this node replicates (its [Interest])
	// to Peer, or to all peers if Peer is empty. The list must go out before the first
	// frame of any keyspace that a later [Up] effect starts to replicate.
	Announce struct{ Peer string }
	// PersistProvisional writes Early to disk. Early lists the provisional keyspaces:
	// those that this node created before it had learned from a peer which keyspaces
	// exist.
	//
	// The driver must execute this effect before any other. If the write succeeds, the
	// driver passes Next, if not nil, to [State.Step]. If the write fails, the input
	// that caused it has no effect.
	PersistProvisional struct {
		Early []ID
		Next  Input
	}
	// Confirm turns a provisional keyspace (one created before the keyspace registry
	// had synced) into a regular keyspace, which peers may replicate.
	Confirm struct{ ID ID }
	// Move moves the writes of a provisional keyspace to a new ID. It is needed when
	// this node created a keyspace while offline from its cluster, and then learns that
	// a keyspace of that name was removed earlier, so that the ID is obsolete. The
	// driver reports the result with [Moved].
	Move struct {
		ID    ID
		Later Life
	}
	// Refuse reports that a replica was not opened.
	Refuse struct {
		Name string
		Why  Reason
	}
)

// A Reason explains why a replica was not opened.
type Reason uint8

const (
	// Full means that the node already has the maximum number of replicas.
	Full Reason = iota + 1
	// Stopping means that the node is shutting down or leaving the cluster.
	Stopping
	// Unwanted means that the node is not configured to replicate the keyspace.
	Unwanted
	// Unheard means that a peer has announced a keyspace that was removed and created
	// again, but this node's keyspace registry does not show the new keyspace yet.
	Unheard
)

func (Open) effect()               {}
func (Drop) effect()               {}
func (Up) effect()                 {}
func (Down) effect()               {}
func (Announce) effect()           {}
func (PersistProvisional) effect() {}
func (Confirm) effect()            {}
func (Move) effect()               {}
func (Refuse) effect()             {}
