// Package reconcile is part of meshkv's engine; applications use packages node and client.
//
// It implements Merkle tree anti-entropy between two replicas of a
// keyspace. Its cost is proportional to the difference between the replicas, not to
// their size.
//
// A replica (see package crdt) consists of its live cells, its clock, and its pending
// removals. A cell is a stored value, and a dot is the unique ID of a write. The clock
// is the set of dots that the replica has seen, and a pending removal is a dot that was
// deleted before its own write arrived. A replica "knows" a dot if it is in either set.
// There are no tombstones: if a peer knows a cell's dot but does not hold the cell, the
// cell has been deleted.
//
// The main types are:
//
//   - [Trie], a Merkle tree over the live cells of a replica. The caller keeps it up to
//     date with [Trie.Apply], and can take an immutable snapshot in O(1).
//   - [KeyScan], which reads a snapshot of a Trie in key order, for backups.
//   - [Snapshot], a consistent view of a replica's cells, clock and pending removals.
//   - [Session], one side of one anti-entropy round. It exchanges encoded payloads with
//     the peer's Session, yields the cells that the peer sends, and finally returns the
//     arguments for crdt.Replica.Conclude.
//
// The package is deterministic: it uses no I/O, goroutines, time or randomness. Only
// snapshots of a Trie are safe for concurrent use.
//
// The algorithm follows Demers et al. 1987, "Epidemic Algorithms for Replicated
// Database Maintenance" (checksums), and Minsky, Trachtenberg and Zippel 2003, "Set
// Reconciliation with Nearly Optimal Communication Complexity" (partitioning by
// prefix). Unlike in a classic Merkle tree, a node's hash is the sum of its items'
// hashes modulo 2⁶⁴. An insertion therefore costs one addition per level, and the
// hashes do not depend on the shape of the tree.
package reconcile
