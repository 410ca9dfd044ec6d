// Package replica is part of meshkv's engine; applications use packages node and client.
//
// It runs one replica of a strong keyspace.
//
// A [Replica] connects the state machine ([machine.Machine]) to a Raft group
// ([group.Group]), and adds:
//
//   - Batching. The commands of concurrent callers share one log entry.
//   - Forwarding. Any replica accepts any request. A follower sends encoded commands to
//     the leader. For a linearizable read, it asks the leader for a read index and then
//     reads its own state (Ongaro 2014, §6.4).
//   - Retries. After an unknown outcome, a command is resent with the same request ID,
//     and the state machine deduplicates it. The caller only sees an unknown outcome if
//     the retries cannot resolve it in time.
//   - Watches. A [Watcher] reads the state machine's history, so it needs no queue and
//     misses no event. A caller that waits for a lock watches the local state too.
//   - Leader tasks: running the keyspace's clock, expiring keys, lease sessions and lock
//     delays, and compacting history.
//
// A [Log] lets several keyspaces share one Raft group. Replicas send RPCs through a
// [Caller], and handle them in [Replica.Serve].
//
// Replica and Log are safe for concurrent use. Commands are applied by one goroutine
// under a mutex, and readers get an immutable [machine.View].
package replica
