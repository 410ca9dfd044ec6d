package gossip

import (
	"math/bits"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// LagBuckets is the number of buckets of Stats.Lag.
const LagBuckets = 16

// Stats holds the counters and gauges of a Replicator. Counters are cumulative since
// New. In field names, a "session" is an anti-entropy round, and the "fuse" is the
// circuit breaker for mass deletions. A Stats value may be copied.
type Stats struct {
	// Ops.
	OpsIssued     int64 // ops written on this replica
	OpsReceived   int64
	OpsDuplicate  int64 // received ops that were already known
	OpsSent       int64 // ops pushed or sent on request, summed over all links
	OpsCoalesced  int64 // queued ops that were merged into a newer op instead of being sent
	OpsGrafted    int64 // ops sent because a peer missed them and requested them (GRAFT)
	OpsFarAhead   int64 // received ops and cells whose HLC was more than MaxClockDrift ahead
	MaxAheadMs    int64 // largest lead over the local clock among those HLCs, in milliseconds
	Lag           [LagBuckets]int64
	LagSumMs      int64
	ForeignDots   int64 // times that another process was found to have used this replica's writer ID
	TooOld        int64 // times that a peer rejected this replica's writer ID (incarnation) as too old
	CellsProvided int64 // cells received through anti-entropy or a mirror snapshot
	OpsEarly      int64 // ops that were buffered because a causal dependency was missing

	// Frames.
	FramesSent, FramesReceived int64
	BytesSent, BytesReceived   int64
	OpsSentFar, BytesSentFar   int64 // traffic to peers in other zones; see SetNear

	// Messages counts the received messages of each of MessageKinds. A frame has one or more.
	Messages [len(MessageKinds)]int64

	// Announcements.
	IHavesSent, IHavesReceived int64 // number of dots announced
	GraftsSent, GraftsReceived int64 // number of GRAFT messages

	// Broadcast trees. PrunesSent counts requests that a peer stop pushing a writer's
	// ops, one per link and writer.
	PrunesSent  int64
	OpsUnqueued int64 // queued ops that were only announced, because the peer asked to stop pushing their writer's ops

	// Backpressure.
	ChokesSent                 int64
	BehindSent, BehindReceived int64
	LargeSent                  int64 // ops sent from the queue for large ops

	// Beacons, the heartbeats that measure replication lag.
	BeaconsSent, BeaconsReceived int64

	// Acknowledgements.
	AsksSent     int64
	AsksRepeated int64 // requests repeated because the acknowledgements did not arrive in time
	AcksSent     int64 // per-member acknowledgements sent, including forwarded ones

	// Summaries and anti-entropy rounds.
	SummariesSent, SummariesReceived int64
	SummariesUnequal                 int64
	SessionsOpened, SessionsAccepted int64
	SessionsConcluded                int64 // rounds whose result was applied to this replica
	SessionsDone                     int64
	SessionsAborted                  int64 // rounds aborted by this side, for any reason
	SessionsAbortedByPeer            int64
	SessionsTimedOut                 int64
	SponsorsLeft                     int64 // initial syncs aborted because the peer sending the data was too slow
	SessionsLost                     int64 // rounds interrupted because their link went down
	SessionBytesSent                 int64
	SessionBytesReceived             int64
	CellsDropped                     int64 // cells deleted by anti-entropy or a mirror snapshot
	BusySent, BusyReceived           int64
	FuseBlown                        int64 // rounds blocked as suspected mass deletions
	FuseReleased                     int64 // mass deletions allowed after confirmation by a second round or by the operator
	DivergenceAlarms                 int64 // alarms raised; see Divergences

	// Scrubs, the periodic checks of the Merkle trees against the replica.
	Scrubs           int64 // completed verification passes over the Merkle trees
	ScrubDifferences int64 // wrong cells and sums found by those passes; nonzero means a bug or corruption

	// Discarded data, by reason. Anti-entropy repairs any writes that are lost this
	// way.
	DropNoLink       int64 // frames from a peer without a link
	DropBrokenLink   int64 // frames received on a link after a malformed frame
	DropMalformed    int64 // malformed frames, each of which breaks its link
	DropUnknownKind  int64 // messages of an unknown kind, presumably from a newer version
	DropBeforeHello  int64 // anti-entropy messages received before the peer's hello
	DropStaleSession int64 // anti-entropy messages that were duplicates or belonged to an earlier link or round
	DropQueue        int64 // ops discarded because their send queue overflowed
	DropIHave        int64 // ranges of ops not announced because too many were pending
	DropWant         int64 // announced ranges of ops not tracked because too many were already awaited
	DropGraft        int64 // requested ranges of ops not sent because too many were pending
	DropPrune        int64 // requests to stop pushing (PRUNE) that were not sent; a later duplicate op triggers another
	DropBudget       int64 // queued ops discarded because the node-wide Budget was exceeded
	DropOrigin       int64 // broadcast trees evicted; the writer's next op rebuilds its tree
	DropBeacon       int64 // beacons dropped because of too many writers, a backlogged link or a timestamp far in the future
	DropAsk          int64 // acknowledgement requests forgotten because too many writers had one; the writer repeats its request
	DropAck          int64 // acknowledgements dropped because of too many members or an untracked writer
	DropEarly        int64 // ops dropped because the causal order buffer was full
	DropForeign      int64 // ops, cells and heartbeats that a read-only replica rejected as not from its strong keyspace
	DropDeleted      int64 // deletes that a read-only replica received out of order and had no room to remember
	Overflows        int64 // send queues dropped because their link fell behind
	LinksLost        int64

	// Gauges.
	Links, LinksBehind   int
	LinksChoked          int // links on which the peer has paused our ops
	Choked               int // 1 if peers have been asked to pause their ops, otherwise 0
	Origins              int // writers whose broadcast trees are tracked
	LinksEager           int // (writer, link) pairs on which ops are pushed
	LinksLazy            int // (writer, link) pairs on which ops are only announced
	Sessions             int
	QueuedOps, QueuedMax int // total over all links, and the maximum on one link
	QueuedBytes          int
	QueuedLarge          int // large ops among QueuedOps
	RingOps, RingBytes   int
	Cells, ClockEntries  int
	Pending              int
	Wants                int
	EarlyOps, EarlyBytes int // ops buffered until their causal dependencies arrive, and their size
	CellsAside           int // cells held back for causal order until their anti-entropy round concludes
	FuseHeld             int // cell deletions that the circuit breaker is blocking until they are confirmed
	Damaged              int // 1 if Replicator.Damaged is true, otherwise 0
}

// Lag returns the upper bound of bucket i of the histogram Stats.Lag. The first bound
// is 1 ms, and each further one doubles. The last bucket is unbounded.
func Lag(i int) time.Duration { return time.Millisecond << i }

func lagBucket(ms int64) int {
	if ms <= 1 {
		return 0
	}
	return min(bits.Len64(uint64(ms-1)), LagBuckets-1)
}

// LinkStats is the state of one link.
type LinkStats struct {
	Peer        PeerID
	QueuedOps   int
	QueuedBytes int
	Role        Role
	Choked      bool // the peer has asked this side to pause sending ops
	Behind      bool // queued ops were dropped, and the anti-entropy round to repair that has not started
	Session     bool // an anti-entropy round is in progress
	InSync      bool // the peer's last summary matched this replica
	Unequal     int  // number of consecutive mismatched summaries
	// ClockOffset is how far the peer's clock is ahead of ours. The estimate can be
	// wrong by up to a second, by a round trip, or by a steady queueing delay. ClockOffset
	// is valid only if the field Heard is true, which means that a summary has arrived.
	ClockOffset time.Duration
	Heard       bool
	// ClockOffsetAge is for how long the summaries have shown about the same ClockOffset.
	ClockOffsetAge time.Duration
}

// Neighbours returns the current incarnations of the linked peers, as sent in their
// hellos.
func (r *Replicator) Neighbours() (incs []crdt.Inc) {
	for _, l := range r.sortedLinks {
		if l.gotHello && l.peerInc != 0 {
			incs = append(incs, l.peerInc)
		}
	}
	return incs
}

// Stats returns the current counters and gauges.
func (r *Replicator) Stats() Stats {
	s := r.QuickStats()
	for o := r.tree.oldest; o != nil; o = o.newer {
		for _, l := range r.sortedLinks {
			switch {
			case l.role == RoleQuiet:
			case r.eager(o.parentLink(), l, o):
				s.LinksEager++
			default:
				s.LinksLazy++
			}
		}
	}
	return s
}

// QuickStats is like Stats, but leaves LinksEager and LinksLazy zero. Its cost therefore
// does not depend on the number of writers.
func (r *Replicator) QuickStats() Stats {
	s := r.stats
	s.Links = len(r.sortedLinks)
	for _, l := range r.sortedLinks {
		s.OpsCoalesced += l.ops.Coalesced()
		s.QueuedOps += l.ops.Len()
		s.QueuedBytes += l.queuedBytes
		s.QueuedMax = max(s.QueuedMax, l.ops.Len())
		s.QueuedLarge += l.ops.LargeLen()
		if l.rounds.IsBehind() {
			s.LinksBehind++
		}
		if l.choked {
			s.LinksChoked++
		}
		if l.round != nil {
			s.Sessions++
		}
	}
	if r.choked {
		s.Choked = 1
	}
	s.Origins, s.DropOrigin = len(r.tree.origins), r.tree.evicted
	s.RingOps, s.RingBytes = r.ring.ops.Len(), r.ring.bytes
	s.Cells, s.ClockEntries, s.Pending = r.replica.Cells().Len(), r.replica.Clock().Len(), r.replica.PendingLen()
	s.Wants = len(r.wants)
	s.EarlyOps, s.EarlyBytes, s.CellsAside = len(r.causal.ops), r.causal.bytes, len(r.causal.buffered.index)
	s.FuseHeld = r.breaker.blockedCells(r.nowNs)
	if r.damaged {
		s.Damaged = 1
	}
	return s
}

// Links returns the state of every link, sorted by peer.
func (r *Replicator) Links() []LinkStats {
	out := make([]LinkStats, 0, len(r.sortedLinks))
	for _, l := range r.sortedLinks {
		offset, age := l.skew.Offset()
		out = append(out, LinkStats{
			Peer: l.peer, Role: l.role, QueuedOps: l.ops.Len(), QueuedBytes: l.queuedBytes, Choked: l.choked, Behind: l.rounds.IsBehind(),
			Session: l.round != nil, InSync: l.summaries.InSync(), Unequal: l.summaries.Unequal(), ClockOffset: offset, Heard: l.summaries.Heard(), ClockOffsetAge: age,
		})
	}
	return out
}

// noteHLC advances MaxHLC to h. If h is too far ahead of the local clock, noteHLC only
// counts it in Stats. The write that carries h is still applied, so the wrong timestamp
// affects only which of several concurrent values wins.
func (r *Replicator) noteHLC(h crdt.HLC) {
	if h <= r.maxHLC {
		return
	}
	ahead := h.WallMs() - r.wallNs/int64(time.Millisecond)
	if ahead > r.cfg.Limits.MaxClockDrift.Milliseconds() {
		r.stats.OpsFarAhead++
		r.stats.MaxAheadMs = max(r.stats.MaxAheadMs, ahead)
		return
	}
	r.maxHLC = h
}

func (r *Replicator) noteLag(origin crdt.Inc, h crdt.HLC) {
	ms := r.wallNs/int64(time.Millisecond) - h.WallMs()
	r.stats.Lag[lagBucket(ms)]++
	r.stats.LagSumMs += max(ms, 0)
	r.lags.record(r.lags.origin(origin), ms, r.nowNs)
}
