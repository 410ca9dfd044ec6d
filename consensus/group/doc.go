// Package group is part of meshkv's engine; applications use packages node and client.
//
// It runs one Raft group (Ongaro 2014): a replicated log of commands that
// every replica applies to an [FSM] in the same order. It wraps hashicorp/raft and adds
// what strong keyspaces need:
//
//   - [Group.Propose] distinguishes three outcomes: applied, not applied
//     ([ErrNotApplied]) and unknown ([ErrUnknownOutcome]).
//   - [Group.ReadIndex] makes reads linearizable without a log entry. Its comment
//     explains why raft.VerifyLeader is not enough.
//   - The bytes of proposals in flight are bounded ([ErrOverloaded]).
//   - The leader writes to its disk in parallel with its followers.
//   - Followers learn of commits promptly, even if no further entry follows.
//   - A leader gives up leadership when it is closed, or when its disk is full or
//     stalled.
//   - [Group.Replay] lets a replica that restarts without a quorum serve stale reads.
//
// [Open] starts one replica, a [Group], which is safe for concurrent use. The FSM is
// called from a single goroutine. [Recover] rebuilds a group that has permanently lost
// its majority.
//
// A Group does not choose its voters. The caller agrees on the initial voters
// elsewhere, passes them once in Config.Bootstrap, and requests later changes.
package group
