// Package crdt is part of meshkv's engine; applications use packages node and client.
//
// It implements the data model of an eventually consistent keyspace: an
// observed-remove CRDT without tombstones.
//
// Every write is identified by a [Dot], which pairs the writer's incarnation ([Inc],
// one run of a process) with a sequence number. A [Cell] is one written value with its
// dot. A [Replica] holds the live cells and a [Clock], the set of dots that it has
// seen. A write produces an [Op], which other replicas apply in any order. A [Draft]
// builds an op from several changes, and implements registers, sets, maps, counters,
// flags, logs and bounded counters on top of cells. A key's expiry, and increments
// of a value, are annotations: cells that modify other cells. A [Resolution] applies them.
//
// Convergence rests on three rules: [Replica.Apply] applies an op, [Coalesce] merges
// two queued ops, and [Replica.Provide] with [Replica.Conclude] merges a peer's state
// in an anti-entropy round. They guarantee:
//
//   - No lost updates: a cell disappears only because an op removed its dot, and an op
//     removes only dots that its writer had observed.
//   - No resurrection: a dot that is in the clock but has no live cell never comes
//     back, so neither tombstones nor timers are needed.
//   - Convergence: replicas with equal clocks have equal pending removals, and equal
//     live cells among the dots in the clock.
//
// The package is deterministic: it performs no I/O, starts no goroutines, and uses
// neither time nor randomness. Nothing is safe for concurrent use; the owner of a
// Replica must serialize access.
//
// Sources: dots and dotted version vectors, Preguiça et al. 2010, "Dotted Version
// Vectors: Logical Clocks for Optimistic Replication"; add-wins sets without
// tombstones, Bieniusa et al. 2012, "An Optimized Conflict-free Replicated Set"; hybrid
// logical clocks, Kulkarni et al. 2014, "Logical Physical Clocks and Consistent
// Snapshots in Globally Distributed Databases".
package crdt
