// Package bridge is part of meshkv's engine; applications use packages node and client.
//
// It maps a strong keyspace onto the CRDT data model of eventual keyspaces,
// so that any node can hold a mirror: a read-only replica that is updated by gossip
// (see docs/design/strong.md).
//
// A mirror is an eventual replica with a single writer, the origin. The origin is a
// virtual incarnation that belongs to no process. The n-th change of the state machine
// (machine.Seq) becomes the op with the dot (origin, n). A put adds a cell and removes
// the cell of the previous entry; a delete only removes. A state machine whose last
// change is n thus corresponds to the replica
//
//	cells = the live entries    clock = {origin: 1..n}    pending removals = ∅
//
// Every replica that has applied ops 1..n in any order, or has received that state by
// anti-entropy, is identical. No further coordination is needed: all voters derive the
// same ops from the same log, and a replica ignores duplicates.
//
// An op is identified by its dot, so the n-th change of an origin must never be
// redefined. A group that may have lost committed changes (after a restore, or a
// recovery without a quorum) therefore switches to a new origin, and its mirrors are
// rebuilt.
//
// A cell has no fields for an entry's create and mod revisions, version, lease and metadata.
// They are encoded in the cell's Path. So is the expiry time: a mirror removes an expired key
// when its deletion arrives, not by its own clock.
//
// Three alternatives were rejected. If only the leader produced ops, every leader
// change would leave a gap. If mirrors applied ops strictly in order, they would stall,
// because coalesced ops have no such order. If the origin were a member's incarnation,
// the end of that incarnation would retire cells that are still live.
//
// The package is pure: it does no I/O and has no mutable state.
package bridge
