package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// A link holds the state of the connection to one peer, from LinkUp to LinkDown.
// Pending output is kept as flags and queues, and is encoded only when NextFrame is
// called. A slow link therefore coalesces its output instead of accumulating frames.
type link struct {
	peer       PeerID
	role       Role
	initiator  bool // this side has the lower PeerID, so it starts the link's anti-entropy rounds
	rtt        time.Duration
	near       bool // the peer is in the same zone as this node
	stalled    bool // the link is likely to hang; see Replicator.SetStalled
	frameLimit int  // size limit passed to the last NextFrame call
	// awake prevents duplicate wakeups. It is set when the link is added to the list
	// that TakeWakes returns, and cleared when NextFrame finds nothing more to send.
	awake bool
	since int64 // when the link came up or last changed its role

	// Broadcast tree state. Each writer's tree (see origin) stores its per-link state
	// in slices, and slot is this link's index in them.
	slot    int
	marked  bool     // some writer's tree may hold flags for this link, which resetLink must clear
	epoch   int      // incremented when this link must no longer be relied on to push any writer's ops; see origin.parent
	peerInc crdt.Inc // the peer's incarnation; 0 if its hello did not include one

	// State of the tree for the positions of a mirror.
	asksForPositions    bool // the peer asks for an overdue position, so it need not be sent each one
	skipsPositions      bool // the link is not part of the tree
	nextPositionRequest int64
	position            Position // the last position that this side has sent on the link, or first received on it

	mine, theirs uint64 // random numbers that the two sides exchange in their hellos to identify this link
	gotHello     bool   // the peer's hello has arrived
	broken       bool   // the peer sent a malformed frame

	// Pending output.
	helloDue   bool
	summaryDue bool
	ask        bool // the next summary asks the peer to start a round or to send its own summary; see summary.ask
	busyDue    bool
	busyID     uint64
	busyMs     uint64
	abortDue   bool
	abortID    uint64
	behindDue  bool
	chokeDue   bool
	// hasPruned means that the peer has asked not to be sent some writer's ops (PRUNE),
	// and the send queues may still hold such ops.
	hasPruned    bool
	have         []crdt.Span // dots to announce with IHAVE, unsorted
	haveAt       int64       // when the oldest entry of have was added
	haveDue      bool        // send the IHAVE in the next frame
	haveLarge    []crdt.Span // dots of large ops, announced in the next frame
	graft        crdt.Dots   // dots to request with GRAFT
	prune        []crdt.Inc  // writers whose ops the peer should stop pushing; sent in a PRUNE
	pruneDue     bool        // the PRUNE must not wait for a frame that is sent anyway
	beacons      []beacon    // heartbeats to send; at most one per writer
	ackRequests  []crdt.Inc  // writers whose acknowledgement request must be sent
	acks         []crdt.Inc  // writers to which acknowledgements must be forwarded
	wanted       crdt.Dots   // dots that the peer has requested with GRAFT
	replies      []*crdt.Op
	queue        queue
	large        queue // ops larger than Limits.LargeBytes
	queuedBytes  int   // size of both queues at the last updateQueuedBytes
	choked       bool  // the peer has asked this side to pause sending ops
	lastLane     lane  // traffic class that went first in the previous frame
	lastBulkLane lane  // which of laneLarge and laneRound most recently went first

	// State of the exchange of summaries (Merkle roots).
	sentRoot      reconcile.Root // local root in the last summary sent
	sentAt        int64          // when the last summary was sent
	firstOpAt     int64          // when the first op since then was applied, or 0
	idleAt        int64          // when the next summary is due if the replica does not change
	peerEmpty     bool           // the peer's last summary reported no cells
	peerCells     int            // number of cells in the peer's last summary
	gotSummary    bool           // at least one summary has arrived
	summaryAt     int64          // when the last summary arrived
	rootAtSummary reconcile.Root // the local root when the last summary arrived
	inSync        bool
	unequal       int // number of consecutive mismatched summaries
	divergence    divergenceState

	standing    standing // what the peer's last summary said about the peer
	merged      bool     // this replica has received everything that the peer had at some time on this link
	deletesHeld bool     // the circuit breaker held back the deletes of the last anti-entropy round

	clockOffset   time.Duration // how far the peer's clock is ahead of ours; see updateClockOffset
	clockOffsetAt int64         // when clockOffset last changed noticeably
	clockSample   time.Duration // the lower bound for the offset that the peer's last summary gave

	// Anti-entropy rounds.
	behind       bool   // queued ops were dropped, and no round has started since
	need         need   // why a round is needed, or needNone
	needAt       int64  // earliest time at which to start the needed round
	checking     bool   // waiting for a fresh summary to confirm that the round is still needed
	backoff      int64  // current retry delay after failed rounds
	cooldown     int64  // minimum delay after a round before mismatched summaries may trigger another round
	cooldownEnd  int64  // when the current cooldown ends
	roundsOpened uint64 // number of rounds started by this side; also the ID of the latest such round
	round        *syncRound

	concludedAt int64 // when a round last concluded on this side
}

// differs reports whether the Merkle roots that the peer last sent differed from the
// local ones.
func (l *link) differs() bool { return l.gotSummary && !l.inSync }

// token returns the value that identifies this link in anti-entropy messages. Both
// sides compute the same value.
func (l *link) token() uint64 { return l.mine + l.theirs }

// mergeBack is how far the method announce searches back in link.have for a range to
// extend, before it appends a new range. The list has about one recent range per active
// writer, so mergeBack is roughly the number of concurrent writers that are handled
// well.
const mergeBack = 32

// announce adds sp to the pending IHAVE. If the number of pending spans has reached the
// limit, it drops sp instead and returns true.
func (l *link) announce(nowNs int64, sp crdt.Span, limit int) (dropped bool) {
	if len(l.have) == 0 {
		l.haveAt = nowNs
	}
	for i := len(l.have) - 1; i >= max(0, len(l.have)-mergeBack); i-- {
		if last := &l.have[i]; last.Inc == sp.Inc && last.Hi+1 == sp.Lo {
			last.Hi = sp.Hi
			return false
		}
	}
	if len(l.have) >= limit {
		return true
	}
	l.have = append(l.have, sp)
	return false
}

// unannounce removes dots from the pending IHAVE, because the peer has them or is about
// to receive them.
func (l *link) unannounce(dots crdt.Dots) {
	if len(l.have) > 0 {
		l.have = minus(dotsOf(l.have), dots)
		l.haveDue = l.haveDue && len(l.have) > 0
	}
}

// hasControl reports whether a control message, meaning anything but an op or
// anti-entropy data, is waiting to be sent.
func (l *link) hasControl() bool {
	return l.helloDue || l.summaryDue || l.busyDue || l.abortDue || l.behindDue || l.chokeDue ||
		l.haveDue || len(l.haveLarge) > 0 || len(l.graft) > 0 || l.pruneDue || len(l.beacons) > 0 ||
		len(l.ackRequests) > 0 || len(l.acks) > 0
}

// hasSmallOps reports whether small ops are waiting to be sent or a GRAFT is waiting to
// be answered.
func (l *link) hasSmallOps() bool {
	return l.queue.len() > 0 || len(l.replies) > 0 || len(l.wanted) > 0
}

// hasOps reports whether any ops are waiting to be sent.
func (l *link) hasOps() bool { return l.hasSmallOps() || l.large.len() > 0 }

// queuedOps returns the number of ops in the two send queues. It excludes small replies
// to GRAFTs.
func (l *link) queuedOps() int { return l.queue.len() + l.large.len() }

// needsCatchUp reports whether l needs a new anti-entropy round because queued ops were
// dropped. It is false once such a round has been requested or is running.
func (l *link) needsCatchUp() bool { return l.behind && l.need == needNone && l.round == nil }
