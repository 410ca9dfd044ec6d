package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// noticeDelay is how long the leader of a busy group waits before it sends a
	// message that carries only the commit index (a commit notice). The next append
	// will probably carry that index anyway. The actual delay is at most twice
	// noticeDelay, and there is none if a follower is waiting for the commit.
	noticeDelay = 20 * time.Millisecond
	// idleThreshold is the time without commits after which a group counts as idle. The
	// first commit after that is announced immediately.
	idleThreshold = 80 * time.Millisecond
	// noticeRetry is the delay before resending a commit notice that may have been
	// lost.
	noticeRetry = 50 * time.Millisecond
)

// A commitNotifier runs on the leader and sends the commit index to followers when no
// new entry carries it. Raft itself only sends it with the next entry or after
// commitTimeout, which would delay reads and watches on followers.
//
// A commit notice is an AppendEntries request without entries, like those that Raft
// sends (Ongaro 2014, §3.5). Its previous entry is the one being announced as
// committed. A notice is safe however late it arrives: committed entries never change,
// this replica was the leader of the term, and a follower that lacks exactly that entry
// rejects it. The response is only used to record what the follower knows.
//
// At most one notice per follower is in flight. Each index is announced once, unless
// the follower becomes unreachable; then the notice is resent when heartbeats reach it
// again. A follower that is waiting for an index to serve a read is notified
// immediately.
type commitNotifier struct {
	g *Group

	commit          uint64    // commit index at the last poll
	committedAt     time.Time // when commit last advanced
	wasIdle         bool      // the group was idle before the latest commit
	followerWaiting bool      // a follower is waiting for a commit index that it has not received yet
	notices         map[raft.ServerID]*noticeState
}

// A noticeState tracks the commit notice that is due to one follower.
type noticeState struct {
	target   uint64 // commit index to announce
	due      time.Time
	sent     uint64 // commit index of the last notice sent
	losses   uint64 // the follower's count of possible restarts (follower.losses) at the last poll
	inFlight atomic.Bool
}

// run sends commit notices until ctx is done, which happens when this replica is no
// longer the leader of the given term.
func (n *commitNotifier) run(ctx context.Context, term uint64) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	n.notices = make(map[raft.ServerID]*noticeState)
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return
		case <-n.g.progress.changed:
		case <-n.g.progress.commitWanted:
		case <-n.g.applier.applying:
		case <-timer.C:
		}
		if delay := n.poll(term, time.Now()); delay > 0 {
			timer.Reset(delay)
		}
		if !n.wasIdle && !n.followerWaiting && time.Since(n.committedAt) < idleThreshold {
			n.pause(ctx)
		}
	}
}

// pause sleeps for noticeDelay, or until a follower waits for a commit. In a busy
// group, each commit would otherwise wake the notifier several times.
func (n *commitNotifier) pause(ctx context.Context) {
	timer := time.NewTimer(noticeDelay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-n.g.progress.commitWanted:
		wait.Notify(n.g.progress.commitWanted) // put the signal back for run
	case <-ctx.Done():
	}
}

// poll sends the commit notices that are due. It returns the delay until the next one
// is due, or 0 if none is scheduled.
func (n *commitNotifier) poll(term uint64, now time.Time) (delay time.Duration) {
	commit := n.g.commitIndex()
	if leads, ok := n.g.leaderTerm(); !ok || leads != term {
		return 0
	}
	if commit > n.commit {
		n.wasIdle = now.Sub(n.committedAt) > idleThreshold
		n.commit, n.committedAt = commit, now
	}
	commitPending := false
	n.followerWaiting = false
	for id, f := range n.g.progress.followersIn(term) {
		commitPending = commitPending || f.match > commit
		state := n.notices[id]
		if state == nil {
			state = new(noticeState)
			n.notices[id] = state
		}
		n.followerWaiting = n.followerWaiting || f.wanted > f.commit
		target := min(commit, f.match)
		if f.losses != state.losses {
			state.losses, state.sent, state.target, state.due = f.losses, 0, target, now.Add(noticeRetry)
		}
		if f.commit >= target || state.sent >= target || state.inFlight.Load() || n.g.progress.unreachable(id) != nil {
			continue
		}
		if f.commit >= state.target || state.sent >= state.target { // the previous notice is done; schedule the next
			state.target, state.due = target, now
			if !n.wasIdle {
				state.due = now.Add(noticeDelay)
			}
		}
		if left := state.due.Sub(now); left > 0 && f.wanted <= f.commit {
			if delay == 0 || left < delay {
				delay = left
			}
			continue
		}
		state.sent = target
		n.send(state, raft.Server{ID: id, Address: f.addr}, term, target)
	}
	// Followers have acknowledged an entry that Raft has not committed yet. If the
	// entry is a command, its commit wakes this goroutine. The commit of one of Raft's
	// internal entries does not, so schedule another poll.
	if commitPending && delay == 0 {
		delay = noticeDelay
	}
	return delay
}

// send sends one commit notice. If the entry is no longer in the log, updating the
// follower is left to Raft.
func (n *commitNotifier) send(state *noticeState, to raft.Server, term, index uint64) {
	var entry raft.Log
	if err := n.g.cfg.Log.GetLog(index, &entry); err != nil {
		return // compacted, or the log has failed
	}
	if !n.g.replicatesTo(to) {
		return
	}
	req := n.g.appendRequest(term)
	req.PrevLogEntry, req.PrevLogTerm, req.LeaderCommitIndex = entry.Index, entry.Term, index
	state.inFlight.Store(true)
	err := n.g.transport.sendNotice(to, &req, func() {
		state.inFlight.Store(false)
		wait.Notify(n.g.progress.changed) // the commit index may have advanced in the meantime
	})
	if err != nil { // sendNotice has marked the follower as unreachable
		state.inFlight.Store(false)
		n.g.cfg.Logger.Debug("cannot send the Raft commit index to a follower", "peer", string(to.ID), "index", index, "err", err)
	}
}
