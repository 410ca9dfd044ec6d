// Package gossip is part of meshkv's engine; applications use packages node and client.
//
// It replicates one eventually consistent keyspace between the nodes that
// hold it. It spreads writes by epidemic broadcast and repairs missed writes by
// anti-entropy.
//
// A [Replicator] is one keyspace at one node. It owns the local replica (see package
// crdt) and one link per peer. An op is a replicated write, a dot is its unique ID, and
// its origin is the process incarnation that wrote it. A cell is a stored value, and a
// replica's clock is the set of dots that it has seen.
//
// # Broadcast
//
// In a full mesh, the origin pushes each op to every peer. In a sparse topology (see
// package gossip/overlay), ops follow one broadcast tree per origin, as in Plumtree
// (Leitão et al. 2007, "Epidemic Broadcast Trees"). A node that receives a duplicate
// op sends PRUNE, and from then on that link only announces the origin's ops, with
// IHAVE. A node that misses an announced op requests it with GRAFT, which also adds the
// link back to the tree. An origin's first ops follow a tree that is computed from the
// member list instead; see [Config.Plan]. A write never waits for a peer: a send queue
// that grows too long is dropped.
//
// # Anti-entropy
//
// Peers periodically exchange summaries, which hold the roots of Merkle trees over
// their cells and clocks. If the summaries keep differing, the peers run an
// anti-entropy round (see package gossip/reconcile) that transfers the difference. The
// round concludes when each side merges the other's clock and drops the cells that the
// other has deleted. A circuit breaker holds back rounds that would delete much of the
// keyspace. Exported names call a round a "session" and the circuit breaker the "fuse".
//
// The package also implements write acknowledgements ([Replicator.AskAcks]), causal
// delivery ([Replicator.SetCausal]) and read-only mirrors of strong keyspaces
// ([Replicator.Feed]).
//
// # Concurrency
//
// A Replicator is a deterministic state machine and is not safe for concurrent use. It
// does no I/O, starts no goroutines, and takes time and randomness as inputs. The same
// inputs and seed produce the same output bytes, which the simulator in gossip/sim
// relies on.
//
// See docs/design/mesh.md and docs/design/replicas.md for the design.
package gossip
