// Package keeper is part of meshkv's engine; applications use packages node and client.
//
// It decides when the leases (also called lease sessions) and lock delays
// of a strong keyspace expire. It runs on the Raft leader and tracks keep-alives, which
// are not written to the log. The leader creates a [Keeper] once it has applied all
// entries of earlier leaders, and discards it when it loses leadership. A Keeper is a
// deterministic state machine: the caller passes in the time, proposes the [Effects]
// that it returns, and serializes access to it.
//
// # Leases never expire early
//
// A lease holder counts the TTL from when it sent the last request that was
// acknowledged, either a keep-alive or the grant. The lease does not expire before
// then, whatever happens to leaders and messages:
//
//   - A leader that receives a keep-alive at time r sets the deadline to r + TTL, and r
//     is later than the time of sending.
//   - A leader that takes over at time n sets all deadlines to n + TTL. Its predecessor
//     only acknowledges a keep-alive received at r after confirming that it was still
//     the leader after r. So r <= n, and n + TTL is late enough. Without the
//     confirmation, a deposed leader could acknowledge a keep-alive that its successor
//     never sees.
//
// # Checkpoints
//
// With those rules alone, a dead session would live forever if leaders changed more
// often than its TTL. So when a session has been silent for half its TTL, the leader
// logs a [machine.Checkpoint] with the remaining time, Left. A leader that takes over
// at n then sets the deadline to n + Left.
//
//   - The checkpoint was proposed at t <= n with Left = r + TTL - t, so n + Left >= r +
//     TTL.
//   - A later keep-alive must not be acknowledged while the log may contain a
//     checkpoint, because the next leader would use it. The leader first clears it,
//     with a Checkpoint whose Left is 0, and acknowledges the keep-alive once that is
//     applied.
//
// A lease of more than a day is checkpointed every ten minutes of silence instead, so a
// change of leader extends it by at most that long.
//
// Leases are tracked by ID, so an ID must never be reused.
//
// # Dead sessions expire
//
// A session that stays silent expires within 2 TTL + 3c + 2g, provided that a proposal
// is applied at most c after it is due, every leader lasts at least TTL/2 + c, and the
// gap between two leaders is at most g. In the worst case, the first leader is deposed
// TTL/2 + c after the last keep-alive, just before its checkpoint is applied. After a
// gap of g, the second leader starts with the full TTL, logs a checkpoint, and is
// deposed TTL + c later, just before its Expire is applied. After another gap, the
// third leader starts with TTL/2, and expires the session c after that.
package keeper
