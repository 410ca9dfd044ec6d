// Package summary tracks the summaries that two replicas exchange on a link: what each side has last
// sent, whether they matched, and when the next one is due. A summary holds a replica's Merkle roots. The
// package reads no clock: times are nanoseconds on the caller's monotonic clock.
package summary

import (
	"cmp"
	"math"

	"github.com/meshkv/meshkv/gossip/reconcile"
)

// A Mode is a set of flags with which a summary describes its link. Version 0.5 and earlier send none.
type Mode uint64

// The flags.
const (
	// NoNeighbor means that the sender neither pushes nor announces ops.
	NoNeighbor Mode = 1 << iota
	// LazyAnnouncements means that the receiver's announcements may wait for a frame that is sent anyway.
	LazyAnnouncements
	// LazySummaries means that a change of the receiver's replica needs no summary before the idle one,
	// unless it consists of many ops.
	LazySummaries
)

// maxLazyOps is the number of ops after which a summary is due despite LazySummaries.
const maxLazyOps = 32

// An Exchange is one side's view of the summaries on a link. The zero value has sent and received none.
// It is not safe for concurrent use.
type Exchange struct {
	due, ask bool

	sentRoot  reconcile.Root
	sentMode  Mode
	sentAt    int64
	ops       int   // applied since sentAt
	firstOpAt int64 // when the first op since sentAt was applied, or 0
	idleAt    int64 // when the next summary is due if the replica does not change

	heard     bool
	heardAt   int64
	heardRoot reconcile.Root // the local root at heardAt
	peerMode  Mode
	peerCells int
	inSync    bool
	unequal   int
}

// Send makes a summary due.
func (x *Exchange) Send() { x.due = true }

// Ask makes a summary due that asks the peer to start a round, or to send its own summary.
func (x *Exchange) Ask() { x.due, x.ask = true, true }

// Pending reports whether a summary is due.
func (x *Exchange) Pending() bool { return x.due }

// Sent records that the due summary has the given root and mode, and returns whether it asks. idleAt is when to
// send the next one if the replica does not change.
func (x *Exchange) Sent(now int64, root reconcile.Root, mode Mode, idleAt int64) (ask bool) {
	ask = x.ask
	x.due, x.ask = false, false
	x.sentRoot, x.sentMode, x.sentAt, x.idleAt = root, mode, now, idleAt
	x.firstOpAt, x.ops = 0, 0
	return ask
}

// NoteOp records that the replica has applied an op.
func (x *Exchange) NoteOp(now int64) {
	x.firstOpAt = cmp.Or(x.firstOpAt, now)
	x.ops++
}

// NoteRepair records a change that the peer may not get by itself, so the next summary must not be lazy.
func (x *Exchange) NoteRepair() { x.ops = maxLazyOps }

// Earliest returns the first time at which a periodic summary may be sent, given the least time since the
// previous summary, and since the first op that has followed it.
func (x *Exchange) Earliest(afterSummary, afterOp int64) int64 {
	return max(x.sentAt+afterSummary, x.firstOpAt+afterOp)
}

// WantedAt returns from when the peer should get a summary with the given root and mode. That is 0 if
// the replicas differ, or if the peer wants to hear of a change.
func (x *Exchange) WantedAt(root reconcile.Root, mode Mode) int64 {
	mayWait := x.peerMode&LazySummaries != 0 && x.ops < maxLazyOps
	if x.Differs() || mode != x.sentMode || root != x.sentRoot && !mayWait {
		return 0
	}
	return x.idleAt
}

// A Receipt describes a received summary.
type Receipt struct {
	First  bool // on this link
	InSync bool
	// Redundant is true if the peer has seen no mismatch, so that this side's idle summary can wait.
	Redundant bool
}

// Receive compares the peer's root with the local one. idle is the interval between idle summaries.
func (x *Exchange) Receive(now int64, theirs, ours reconcile.Root, mode Mode, idle int64) Receipt {
	first := !x.heard
	// A peer repeats an unchanged summary early only if it believes that the replicas differ.
	repeated := !first && theirs == x.heardRoot && now-x.heardAt < idle/2
	x.heard, x.heardAt, x.heardRoot = true, now, ours
	x.peerCells = int(min(theirs.Data.Count, math.MaxInt32))
	if theirs == ours && x.peerMode&^mode&LazySummaries != 0 { // the peer has seen a mismatch, and awaits a summary
		x.due = true
	}
	x.inSync, x.peerMode = theirs == ours, mode
	if x.inSync && mode&LazySummaries != 0 { // the peer's summary does for both sides
		x.sentRoot, x.ops = ours, 0
	}
	return Receipt{First: first, InSync: x.inSync, Redundant: x.inSync && ours == x.sentRoot && !repeated}
}

// PostponeIdle moves the next idle summary to the given time.
func (x *Exchange) PostponeIdle(until int64) { x.idleAt = until }

// Restart forgets the peer's summaries, because its replica has been replaced, and sends it a new one.
func (x *Exchange) Restart() { x.heard, x.peerMode, x.unequal, x.due = false, 0, 0, true }

// Mismatch counts a summary that differs for another reason than ops in flight.
func (x *Exchange) Mismatch() { x.unequal++ }

// Settle resets the count of mismatches.
func (x *Exchange) Settle() { x.unequal = 0 }

// Unequal returns the number of mismatches since Settle.
func (x *Exchange) Unequal() int { return x.unequal }

// Heard reports whether a summary has arrived.
func (x *Exchange) Heard() bool { return x.heard }

// HeardAt returns when the last summary arrived.
func (x *Exchange) HeardAt() int64 { return x.heardAt }

// InSync reports whether the last summary matched the replica exactly.
func (x *Exchange) InSync() bool { return x.inSync }

// Differs reports whether a summary has arrived, and the last one did not match.
func (x *Exchange) Differs() bool { return x.heard && !x.inSync }

// ComparedWith reports whether root was the local root when the last summary arrived.
func (x *Exchange) ComparedWith(root reconcile.Root) bool { return x.heardRoot == root }

// SentMode returns the mode of the last summary that this side has sent.
func (x *Exchange) SentMode() Mode { return x.sentMode }

// PeerMode returns the mode of the peer's last summary.
func (x *Exchange) PeerMode() Mode { return x.peerMode }

// PeerCells returns the number of cells in the peer's last summary.
func (x *Exchange) PeerCells() int { return x.peerCells }

// PeerEmpty reports whether a summary has arrived, and had no cells.
func (x *Exchange) PeerEmpty() bool { return x.heard && x.peerCells == 0 }

// PeerHasData reports whether a summary has arrived, and had cells.
func (x *Exchange) PeerHasData() bool { return x.heard && x.peerCells > 0 }
