// Package op defines the properties of an API operation, such as whether it writes,
// which permission it needs and how it is encoded.
//
// The table in client/operation.go has one [Spec] for each client.Operation, and the table
// in client/strong_kind.go has one [StrongSpec] for each client.StrongCallKind. Encoding,
// permission checks and request routing all consult these tables instead of keeping their
// own lists. The types live here, and not in package client, to keep them out of the
// public API.
package op

// A Spec describes one operation. The zero Spec stands for an unknown operation, which is
// treated as a write and denied to all clients.
type Spec struct {
	Name     string // for logs, errors and the audit log
	Effect   Effect
	Scope    Scope
	Route    Route
	Deadline Deadline
	Request  Request
	Reply    Reply
	Metric   string // value of the "op" label in the request metrics of the native protocol
	Flags    Flags
}

// Has reports whether the operation has the flag f.
func (s Spec) Has(f Flags) bool { return s.Flags&f != 0 }

// An Effect says whether an operation modifies state. Writes must not be retried after an
// unknown outcome.
type Effect uint8

const (
	Read Effect = iota + 1
	Write
	Varies // depends on the arguments; see client.Call.Changes
)

// A Scope says which permissions an operation requires; see client.Call.Scopes.
type Scope uint8

const (
	ScopeKey          Scope = iota + 1 // read or write on Call.Key
	ScopePrefix                        // read on all keys with the prefix Call.Key
	ScopeSteps                         // write on the key of each of Call.Steps
	ScopeStrong                        // see the StrongSpec of Call.Strong.Kind
	ScopeService                       // read or write on the service that Call.Service concerns
	ScopeKeyspace                      // read permission on the whole keyspace; admin permission for a write
	ScopeAllKeyspaces                  // read on all keyspaces
	ScopeCluster                       // read permission on the cluster's status; admin permission for a write
	ScopeAdmin                         // admin on the cluster, even for a read
	ScopeAnyClient                     // any client may call it; the reply omits what the client may not see
	ScopePeers                         // reserved for other nodes
	ScopeSocket                        // reserved for the node's Unix socket
)

// A Route says where an operation executes.
type Route uint8

const (
	// AtEndpoint operations manage credentials. The API server executes them itself.
	AtEndpoint Route = iota + 1
	// AtNode operations are executed by the node that receives them.
	AtNode
	// AtReplica operations need a replica of the keyspace, which may still be in its
	// initial sync.
	AtReplica
	// AtSyncedReplica operations read or write keys. Until the local replica has completed
	// its initial sync, reads are forwarded to another node.
	//
	// When forwarding stops, the local replica may lack writes that the forwarded reads
	// returned. In a causally ordered keyspace, reads and writes therefore wait for those
	// writes to arrive, so that a client never goes back in time.
	AtSyncedReplica
)

// A Deadline says how long an operation may take at one replica.
type Deadline uint8

const (
	// Short operations return little data at once. If a replica does not answer within a
	// few seconds, the forwarder tries the next one.
	Short Deadline = iota + 1
	// Long operations may take as long as the caller's context allows.
	Long
	// Stream operations run until they are closed, through client.Caller.Watch.
	Stream
)

// A Request is the wire layout of a request in the native protocol. The comment on each
// constant lists the fields of client.Call that are sent. Operations with the same
// arguments can share a layout.
type Request uint8

const (
	ReqNone     Request = iota + 1 // no arguments
	ReqKeyspace                    // Keyspace
	ReqName                        // Key, which names a member
	ReqPut                         // Keyspace, Key, Value, Put
	ReqGet                         // Keyspace, Key, Get
	ReqDelete                      // Keyspace, Key, Delete
	ReqList                        // Keyspace, Key, List
	ReqWatch                       // Keyspace, Key, Watch
	ReqStrong                      // Keyspace, Strong
	ReqUpdate                      // Keyspace, Steps, Update
	ReqKey                         // Keyspace, Key, and the consistency tokens of Get
	ReqElements                    // Keyspace, Key, Elements
	ReqHistory                     // Keyspace, Key, History
	ReqSettings                    // Keyspace, Settings
	ReqKnown                       // Keyspace, Life
	ReqAdmin                       // Keyspace, Key, Spec, and options as JSON; for operations above 128
	ReqService                     // Service, as JSON
	ReqPast                        // Keyspace, Key, and Past as JSON
	ReqMembers                     // Key, which is optional
)

// A Reply describes the result of an operation on the wire.
type Reply struct {
	Kind ReplyKind
	// Decode parses the body of a ReplyDocument. It is nil for the other kinds.
	Decode func(body []byte) (any, error)
}

// A ReplyKind is the wire layout of a reply. The comment on each constant lists the
// fields of client.Reply that are sent.
type ReplyKind uint8

const (
	ReplyNone     ReplyKind = iota + 1 // no result
	ReplyWritten                       // Version, Deleted
	ReplyEntry                         // Entry
	ReplyPage                          // Entries, More
	ReplyElements                      // Elements, More
	ReplyView                          // Document is a client.View
	ReplyStrong                        // Document is a client.StrongReply
	ReplyBytes                         // Document is a []byte
	ReplyDocument                      // Document is encoded with msgpack
	ReplyEvents                        // a stream of client.Event
)

// Flags are the optional properties of an operation.
type Flags uint8

const (
	// Relayable operations can be addressed to another node with Call.Member.
	Relayable Flags = 1 << iota
	// EventualOnly operations are rejected by strong keyspaces.
	EventualOnly
	// Creates marks operations that are routed even if their keyspace does not exist: a
	// write creates it, and a watch waits for it.
	Creates
	// EmptyIfMissing operations return an empty reply if their keyspace does not exist.
	EmptyIfMissing
)
