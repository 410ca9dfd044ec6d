package gossip

import (
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// A PeerID identifies a peer as "name/incarnation". A Replicator orders its peers by
// ID.
type PeerID string

// Config configures a [Replicator]. Keyspace and Self are required.
type Config struct {
	Keyspace string
	Self     PeerID
	// Seed is the hash seed of the Merkle trees. All replicas of a keyspace must use
	// the same seed, so derive it from the keyspace's name.
	Seed uint64
	// Origin, if nonzero, makes the keyspace a mirror: a read-only replica of a strong
	// (Raft) keyspace. All changes to a mirror carry Origin as their writer ID, and ops
	// from any other writer are rejected (see [Replicator.Feed]). No process may ever
	// use Origin as its own ID (incarnation).
	Origin crdt.Inc
	// NoBeacons disables the periodic timestamps that writers send so that peers can
	// measure replication lag. Set it for keyspaces whose lag is not monitored. It does
	// not affect the position announcements of a mirror.
	NoBeacons bool
	// Plan, if not nil, computes the trees that a writer's first ops follow in a sparse
	// topology; see overlay.Trees.
	Plan interface {
		// Children returns the names of the neighbors to which this node forwards those
		// ops. If ok is false, they cross every link. It must not block.
		Children(writer crdt.Inc) (names []string, ok bool)
	}
	// Rand generates random link IDs and timer jitter. The Replicator takes ownership
	// of it. Default: a generator seeded from Seed.
	Rand *rand.Rand
	// Budget limits the bytes queued for peers across all keyspaces of a node. If it is
	// nil, only Limits apply.
	Budget Budget
	// Pace limits the anti-entropy rounds of all keyspaces of a node. If Pace is nil,
	// the Replicator creates a private one that is configured by Limits.
	Pace Pace
	// StalledPace provides the slots for rounds with stalled peers, in place of Pace; see
	// [Replicator.SetStalled]. If it is nil, the Replicator creates a private one.
	StalledPace Pace
	// Limits holds size limits and intervals. Zero fields take their defaults.
	Limits Limits
}

// A Budget limits the total size of the ops that several replicators have queued for
// their peers. It must be safe for concurrent use. While the budget is exceeded, each
// replicator drops its largest queue, as if the queue had overflowed. A replicator
// without links uses none of the budget.
type Budget interface {
	// Add adds n bytes to the total and reports whether the total exceeds the limit. n
	// may be zero or negative.
	Add(n int) (over bool)
}

// Limits holds the memory limits and timer intervals of a Replicator. Each field
// describes what happens when its limit is reached, and [Stats] counts those events.
// "Session" in a field name means an anti-entropy round.
type Limits struct {
	// QueueRefs and QueueBytes limit the number and the size of the ops queued on one
	// link. If either is exceeded, the whole queue is dropped and an anti-entropy round
	// brings the peer up to date. The same happens if merged ops in the queue stand for
	// more than 4,096 ranges of op IDs. Defaults 65,536 and 64 MiB.
	QueueRefs, QueueBytes int
	// RingOps, RingBytes and RingAge limit the buffer of recent ops that is kept for
	// peers that missed an op and request it. A batch counts as one op per cell.
	// Defaults 65,536, 64 MiB and 60 s.
	RingOps, RingBytes int
	RingAge            time.Duration
	// IHaveEvery and IHaveSpans control the batching of IHAVE messages, which tell a
	// peer the IDs of the ops that this replica has. A batch is sent after IHaveEvery,
	// or when it holds IHaveSpans ranges of IDs. Consecutive ops of one writer form a
	// single range, so a steady stream of ops costs one message per IHaveEvery at any
	// write rate. In a sparse topology, a batch then waits for the next frame, but at most
	// six times as long. Defaults 50 ms and 32.
	IHaveEvery time.Duration
	IHaveSpans int
	// GraftAfter is how long to wait for an announced op to arrive before requesting it
	// with a GRAFT. The wait is at least 1.5 round trips. Default 20 ms.
	GraftAfter time.Duration
	// LargeBytes is the size above which an op counts as large. Large ops have their
	// own send queue. If a peer might receive a large op from another node, the op is
	// only announced to that peer, not pushed. Default 16 KiB.
	LargeBytes int
	// Origins limits the number of writer incarnations whose broadcast trees are
	// remembered. At the limit, the least recently used tree is evicted, and is rebuilt
	// when its writer sends another op. Default 65,536.
	Origins int
	// AnnounceSpans limits the number of spans (ranges of op IDs) that one link may
	// have waiting to be announced, requested or served. It is capped at 65,536, the
	// most that a message can hold. Default 4,096.
	//
	// WantEntries limits the number of received announcements whose ops have not
	// arrived yet. WantSpans limits the total number of spans in those announcements.
	// Defaults 1,024 and 32,768.
	//
	// Writes that exceed any of these limits are transferred by anti-entropy instead.
	AnnounceSpans, WantEntries, WantSpans int
	// SummaryEvery is the interval between summaries (Merkle tree roots) on a link
	// while the replica is changing, and SummaryIdle the interval while it is not.
	// Defaults 1 s and 30 s.
	SummaryEvery, SummaryIdle time.Duration
	// InboundSessions and OutboundSessions limit the concurrent anti-entropy rounds
	// started by peers and by this replica. A peer that exceeds the limit receives a
	// BUSY reply. Default 2 each. Both fields, and SessionBytes, are ignored if
	// Config.Pace is set.
	InboundSessions, OutboundSessions int
	// SessionIdle is how long an anti-entropy round may pass without a message before
	// it is aborted and retried. Default 10 s.
	SessionIdle time.Duration
	// SessionBytes limits outgoing anti-entropy traffic, in bytes per second over all
	// links. Rounds in which either replica is empty are not limited. Default 8 MiB.
	SessionBytes int
	// FuseDrops, FusePercent and FuseRetry configure the circuit breaker for mass
	// deletions. The breaker blocks an anti-entropy round if the number of cells that
	// the round would delete exceeds all of the following:
	//
	//   - FuseDrops (default 1,000);
	//   - FusePercent percent of all cells (default 10);
	//   - the number of writes that the peer has seen and this replica has not.
	//
	// The deletions proceed when a round with another peer confirms them. If all other
	// links are in sync, they also proceed when the same peer repeats them after
	// FuseRetry (default 10 s).
	FuseDrops, FusePercent int
	FuseRetry              time.Duration
	// EarlyOps and EarlyBytes limit the ops that a causally ordered keyspace buffers
	// while their dependencies are missing. Further ops are dropped and left to
	// anti-entropy. Defaults 16,384 and 16 MiB.
	EarlyOps, EarlyBytes int
	// ScrubEvery is the interval between scrubs. A scrub is a background check that
	// verifies the Merkle trees against the replica's cells and clock. Default 10 min.
	ScrubEvery time.Duration
	// MaxClockDrift is how far a received HLC may be ahead of the local clock and still
	// advance [Replicator.MaxHLC]. Default 5 s.
	MaxClockDrift time.Duration
}

// setDefault sets *field to def unless it is already positive.
func setDefault[N int | time.Duration](field *N, def N) {
	if *field <= 0 {
		*field = def
	}
}

func (l Limits) withDefaults() Limits {
	setDefault(&l.QueueRefs, 65_536)
	setDefault(&l.QueueBytes, 64<<20)
	setDefault(&l.RingOps, 65_536)
	setDefault(&l.RingBytes, 64<<20)
	setDefault(&l.RingAge, time.Minute)
	setDefault(&l.IHaveEvery, 50*time.Millisecond)
	setDefault(&l.IHaveSpans, 32)
	setDefault(&l.LargeBytes, 16<<10)
	setDefault(&l.Origins, 65_536)
	setDefault(&l.GraftAfter, 20*time.Millisecond)
	setDefault(&l.AnnounceSpans, 4_096)
	setDefault(&l.WantEntries, 1_024)
	setDefault(&l.WantSpans, 32_768)
	l.AnnounceSpans = min(l.AnnounceSpans, maxDotSpans)
	setDefault(&l.SummaryEvery, time.Second)
	setDefault(&l.SummaryIdle, 30*time.Second)
	setDefault(&l.InboundSessions, 2)
	setDefault(&l.OutboundSessions, 2)
	setDefault(&l.SessionIdle, 10*time.Second)
	setDefault(&l.SessionBytes, 8<<20)
	setDefault(&l.FuseDrops, 1_000)
	setDefault(&l.FusePercent, 10)
	setDefault(&l.FuseRetry, 10*time.Second)
	setDefault(&l.EarlyOps, 16_384)
	setDefault(&l.EarlyBytes, 16<<20)
	setDefault(&l.ScrubEvery, 10*time.Minute)
	setDefault(&l.MaxClockDrift, 5*time.Second)
	return l
}
