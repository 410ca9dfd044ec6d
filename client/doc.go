// Package client is the public Go API of meshkv. It defines the interfaces, value types
// and errors that are shared by an embedded node (package node) and a remote
// connection, and it implements the remote connection.
//
//	c, err := client.Dial(ctx, "127.0.0.1:7951", nil)
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	ks, err := c.Keyspace(ctx, "services")
//	if err != nil {
//		return err
//	}
//	_, err = ks.Put(ctx, "web/host-1", []byte("10.0.0.1:80"), nil)
//
// # Where to start
//
// Most applications need only these names, most of which have an example:
//
//   - [Dial] connects to a node, and [Client.WaitReady] waits for its initial sync.
//   - [Keyspace] has Put, Get, Delete, List and Watch.
//   - [NewTyped] stores Go values instead of bytes, as JSON or MessagePack.
//   - [NewMap] keeps a local copy of a prefix up to date.
//   - [PutOptions] adds TTLs, ephemeral keys and compare-and-swap.
//   - [CounterOf], [SetOf] and [MapOf] return CRDTs that merge concurrent updates.
//   - [NewMembership] reports member events, and assigns keys to the live members.
//   - [RunAsLeader] runs a function on one node at a time.
//   - [Strong] has locks, elections, transactions and the [Allocator].
//
// Package [github.com/meshkv/meshkv] has a guide by task.
//
// # Keyspaces
//
// Start with a [Cluster], from [Dial] or from an embedded node. Data lives in named
// keyspaces of two kinds.
//
// An eventual [Keyspace] stores CRDTs that replicate by gossip. The serving node, that
// is, the node that executes a call, answers without waiting for other nodes, even
// during a partition. Besides plain values (registers), a key can hold a [Counter],
// [Bounded] counter, [Set], [FieldMap], [Flag] or [Log]. A [RoamingSession] adds
// read-your-writes and monotonic reads across nodes.
//
// A [Strong] keyspace is replicated with Raft and is linearizable. It adds
// transactions, sessions (leases), locks with fencing tokens, leader election and
// allocation of integer ranges.
//
// Both kinds support [Watch]. A [Map] uses a watch to maintain a local copy of a key
// prefix.
//
// # Errors
//
// Match errors with errors.Is against the Err variables of this package. A write has
// three possible outcomes: it was applied, it was not applied, or it may have been
// applied ([ErrUnknownOutcome]). A [WriteConcernError] means that the write was applied
// but is not yet replicated as widely as requested.
//
// # Concurrency
//
// A Cluster and the keyspaces, sessions and locks obtained from it are safe for
// concurrent use. Only one goroutine at a time may call Next on a Watch or an
// [Observer].
//
// # Low-level API
//
// Applications do not need [Call], [Caller], [StrongCall] or the encoding functions.
// These describe every request as a value, and are used by the node and by other
// implementations of Keyspace. Package clienttest has the conformance tests for such
// implementations. Such names have a paragraph that starts with "Low-level API".
package client
