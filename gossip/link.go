package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
	"github.com/meshkv/meshkv/gossip/internal/summary"
)

// A link holds the state of the connection to one peer, from LinkUp to LinkDown.
type link struct {
	peer       PeerID
	role       Role
	bridge     bool // the primary link to another zone, even if a mirror treats it as RoleTree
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

	mine, theirs  uint64 // random numbers that the two sides exchange in their hellos to identify this link
	choosesSource bool   // the peer asks for a round at once if it is stale; see Replicator.isSource
	gotHello      bool   // the peer's hello has arrived
	broken        bool   // the peer sent a malformed frame

	// Pending output.
	ops         outbox.Ops
	have        outbox.Announcements
	control     outbox.Control
	beacons     []beacon   // at most one per writer
	ackRequests []crdt.Inc // writers whose acknowledgement request must be sent
	acks        []crdt.Inc // writers to which acknowledgements must be forwarded
	hasPruned   bool       // the peer has sent PRUNE, and ops may still hold ops of that writer
	queuedBytes int        // size of ops at the last updateQueuedBytes
	choked      bool       // the peer has asked this side to pause sending ops

	summaries  summary.Exchange
	skew       summary.Skew
	divergence divergenceState
	witness    bool     // the peer is asked to announce writes promptly; see witness.go
	ringOffset uint64   // how far the peer is ahead of this node on the ring of witnesses
	standing   standing // what the peer's last summary said about the peer

	rounds      rounds.Schedule
	round       *syncRound
	merged      bool // this replica has received everything that the peer had at some time on this link
	deletesHeld bool // the circuit breaker held back the deletes of the last anti-entropy round
}

// token returns the value that identifies this link in anti-entropy messages. Both
// sides compute the same value.
func (l *link) token() uint64 { return l.mine + l.theirs }

// hasControl reports whether a control message, meaning anything but an op or
// anti-entropy data, is waiting to be sent.
func (l *link) hasControl() bool {
	return l.control.Pending() || l.summaries.Pending() || l.have.Pending() || len(l.beacons)+len(l.ackRequests)+len(l.acks) > 0
}

// needsCatchUp reports whether l needs a new anti-entropy round because queued ops were
// dropped. It is false once such a round has been requested or is running.
func (l *link) needsCatchUp() bool { return l.rounds.IsBehind() && !l.rounds.Needs() && l.round == nil }
