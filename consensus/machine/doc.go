// Package machine is part of meshkv's engine; applications use packages node and client.
//
// It is the replicated state machine of a strong keyspace: a multi-version
// key-value store with transactions, atomic programs, TTLs, leases, locks and integer
// pools. It knows nothing about Raft, and has no clock, randomness or goroutines. Replicas that apply the same
// log therefore have the same state, which [View.Digest] can verify.
//
// A [Machine] applies encoded [Command] values and returns a [Result] for each. It is
// not safe for concurrent use. A [View] is an immutable copy-on-write snapshot that any
// goroutine may read.
//
// # Guarantees
//
//   - A keyspace has one revision counter, which is 1 when it is empty and 2 after the
//     first write. All changes of one command share a revision. Reads, failed commands
//     and deletes that match nothing do not advance it.
//   - Commands are atomic, and Apply never panics on any input. An error is an ordinary
//     result, identical on every replica.
//   - Each fencing token is higher than all earlier ones in the keyspace, across
//     leaders and snapshots. A [Txn] can require that a lock is held with a given
//     token.
//   - A lock is granted to its waiters in FIFO order. When a lease ends, its keys,
//     locks, queued claims and pool blocks are released in the same command.
//   - A command with a [Request] ID takes effect once; see that type for the limits.
//   - No command sees a key whose TTL has ended by the command's [Time]. The expired keys
//     are deleted first, in a revision of their own.
//   - History is complete from the compacted revision on. A read or watch gets either
//     all of it or [ErrCompacted].
//
// If Apply returns [ErrUnknownVersion] or [ErrUnknownCommand], the replica runs an
// older version than the leader, which has applied the command. The caller must halt
// the replica at that command.
//
// Compaction, lease expiry and the end of a lock delay are commands too. The leader,
// which has a clock, decides when to propose them, based on Result and View. The cost
// of a [Compact] is proportional to what it discards, so a long history should be
// compacted in steps. Keys expire by the time with which the leader stamps each command.
//
// # Sources
//
// The store, transactions and leases follow etcd's data model. Fencing tokens are from
// Burrows 2006, "The Chubby lock service for loosely-coupled distributed systems",
// §2.4. Request deduplication follows Ongaro 2014, "Consensus: Bridging Theory and
// Practice", §6.3, without client registration.
package machine
