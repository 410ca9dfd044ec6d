package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Under continuous writes, two replicas are almost never equal, because some ops are
// always in flight. A summary therefore carries a second Merkle root, called the cut.
// The cut is the root that the replica would have without the ops whose HLCs fall in
// the last few seconds. Older ops should have arrived everywhere, so differing cuts
// mean that an op was lost.
//
// Two alternatives were rejected. Comparing the peer's root with a history of local
// roots would not work: with two writers, a peer may be in a state that this node never
// passed through. Sending the clock entries would work, but their size grows with the
// number of writers.
const (
	bucketMs = 250 // width of a time bucket, in milliseconds of HLC time
	// bucketTTL is how long a time bucket is kept after its creation, by the local
	// clock.
	bucketTTL = int64(8 * time.Second)
	// cutGraceMs is the time that an op is given to reach every replica before it is
	// included in the comparison of Merkle roots. If ops have recently arrived late,
	// the longest such delay is added, up to maxLateMs. "Recently" means the last one
	// or two periods of latenessWindow.
	cutGraceMs     = 1500
	maxLateMs      = 4000
	latenessWindow = int64(10 * time.Second)
	// maxBuckets limits the number of time buckets, and maxFirstSeqs the total number
	// of firstSeq entries in them. Over either limit, the oldest bucket is dropped.
	maxBuckets   = 256
	maxFirstSeqs = 1 << 16
)

// A timeBucket records the combined effect on the replica of the ops whose HLCs fall in
// one interval of bucketMs. The method cutAt subtracts that effect to compute the root
// without recent ops.
type timeBucket struct {
	number    int64
	createdAt int64
	data      reconcile.Sum       // the ops' net change to the root hash and count of the cells
	firstSeq  map[crdt.Inc]uint64 // lowest sequence number among the ops, per incarnation
}

// timeBuckets summarizes the ops of the last few seconds, in buckets sorted by HLC
// time. The zero value is empty.
type timeBuckets struct {
	all       []*timeBucket
	firstSeqs int

	// newestMs is the newest op timestamp seen, and newestAt is the local time at which
	// that op arrived.
	//
	// An op's lateness is how far its timestamp is behind newestMs. late and prevLate
	// are the highest lateness in the current and the previous latenessWindow. The
	// current window began at windowStart.
	newestMs, newestAt int64
	late, prevLate     int64
	windowStart        int64
}

// add records an op with the given dot and HLC. The argument data is the op's change to
// the sum of the cells. The argument plausible is false if the HLC is too far ahead of
// the local clock to be trusted.
func (s *timeBuckets) add(nowNs int64, dot crdt.Dot, at crdt.HLC, plausible bool, data reconcile.Sum) {
	s.trackLateness(nowNs, at.WallMs(), plausible)
	b := s.bucket(nowNs, at.WallMs()/bucketMs)
	b.data.Hash += data.Hash
	b.data.Count += data.Count
	if first, ok := b.firstSeq[dot.Inc]; !ok || dot.Seq < first {
		b.firstSeq[dot.Inc] = dot.Seq
		if !ok {
			s.firstSeqs++
		}
	}
	for len(s.all) > maxBuckets || s.firstSeqs > maxFirstSeqs && len(s.all) > 1 {
		s.drop(0)
	}
}

func (s *timeBuckets) trackLateness(nowNs, ms int64, plausible bool) {
	if nowNs-s.windowStart >= latenessWindow {
		s.late, s.prevLate, s.windowStart = 0, s.late, nowNs
		s.newestMs = 0 // the writers' clocks may have been set back
	}
	if plausible && ms >= s.newestMs {
		s.newestMs, s.newestAt = ms, nowNs
	}
	s.late = max(s.late, min(s.newestMs-ms, maxLateMs))
}

// bucket returns the bucket with the given number, creating it if necessary.
func (s *timeBuckets) bucket(nowNs, number int64) *timeBucket {
	i := len(s.all)
	for i > 0 && s.all[i-1].number > number { // search backward: the bucket is nearly always a recent one
		i--
	}
	if i > 0 && s.all[i-1].number == number {
		return s.all[i-1]
	}
	s.expire(nowNs)
	i, _ = slices.BinarySearchFunc(s.all, number, func(b *timeBucket, n int64) int { return cmp.Compare(b.number, n) })
	b := &timeBucket{number: number, createdAt: nowNs, firstSeq: make(map[crdt.Inc]uint64)}
	s.all = slices.Insert(s.all, i, b)
	return b
}

func (s *timeBuckets) drop(i int) {
	s.firstSeqs -= len(s.all[i].firstSeq)
	s.all = slices.Delete(s.all, i, i+1)
}

// expire drops the buckets that are older than bucketTTL.
func (s *timeBuckets) expire(nowNs int64) {
	for i := len(s.all) - 1; i >= 0; i-- {
		if nowNs-s.all[i].createdAt >= bucketTTL {
			s.drop(i)
		}
	}
}

// lastStable returns the number of the newest bucket whose ops should have reached
// every replica by now.
func (s *timeBuckets) lastStable(nowNs int64) int64 {
	ms := s.newestMs + (nowNs-s.newestAt)/int64(time.Millisecond)
	return (ms-cutGraceMs-max(s.late, s.prevLate))/bucketMs - 1
}

// A cut is the Merkle root that a replica would have without its most recent ops.
// Comparing cuts instead of full roots ignores writes that may still be in flight.
type cut struct {
	last int64 // number of the newest time bucket included in root
	root reconcile.Root
}

// noteOps adds newly applied ops, which must share one HLC, to their time bucket. The
// argument before is the sum of the cells as it was before the ops were applied.
func (r *Replicator) noteOps(before reconcile.Sum, ops ...*crdt.Op) {
	now := r.data.Root()
	data := reconcile.Sum{Hash: now.Hash - before.Hash, Count: now.Count - before.Count}
	for _, op := range ops {
		ahead := op.HLC.WallMs() - r.wallNs/int64(time.Millisecond)
		r.buckets.add(r.nowNs, op.Dot, op.HLC, ahead <= r.cfg.Limits.MaxClockDrift.Milliseconds(), data)
		data = reconcile.Sum{}
	}
}

// cutAt returns the root that this replica would have without its most recent ops. The
// argument last is the number of the newest time bucket whose ops are included.
func (r *Replicator) cutAt(last int64) reconcile.Root {
	root := r.root()
	r.buckets.expire(r.nowNs)
	firsts := make(map[crdt.Inc]uint64)
	for _, b := range r.buckets.all {
		if b.number <= last {
			continue
		}
		root.Data.Hash -= b.data.Hash
		root.Data.Count -= b.data.Count
		for inc, seq := range b.firstSeq {
			if first, ok := firsts[inc]; !ok || seq < first {
				firsts[inc] = seq
			}
		}
	}
	for inc, seq := range firsts { // map order is irrelevant, because the sums commute
		e := r.replica.Clock().Entry(inc)
		root.Clock = r.clock.sum.Swap(root.Clock, inc, e, truncateEntry(e, seq))
	}
	return root
}

// truncateEntry returns e restricted to the sequence numbers below seq.
func truncateEntry(e crdt.Entry, seq uint64) crdt.Entry {
	e.Prefix = min(e.Prefix, seq-1)
	for i, iv := range e.Islands {
		if iv.Hi < seq {
			continue
		}
		e.Islands = slices.Clone(e.Islands[:i])
		if iv.Lo < seq {
			e.Islands = append(e.Islands, crdt.Interval{Lo: iv.Lo, Hi: seq - 1})
		}
		break
	}
	return e
}

// lastCut returns the root without recent ops (the cut) to send in a summary, or nil if
// there are no recent ops to exclude.
func (r *Replicator) lastCut() *cut {
	r.buckets.expire(r.nowNs)
	if len(r.buckets.all) == 0 {
		return nil
	}
	last := max(r.buckets.lastStable(r.nowNs), 0)
	return &cut{last: last, root: r.cutAt(last)}
}

// compareCuts compares the peer's summary s with this replica, ignoring recent ops that
// may be in flight. It reports whether the clocks match and whether the cells match.
// Call it only if the full roots differ.
func (r *Replicator) compareCuts(s summaryMessage) (clock, data bool) {
	r.buckets.expire(r.nowNs)
	theirs, ours := s.root, reconcile.Root{}
	switch {
	case s.cut != nil:
		theirs, ours = s.cut.root, r.cutAt(s.cut.last)
	case len(r.buckets.all) > 0:
		ours = r.cutAt(r.buckets.lastStable(r.nowNs))
	default:
		return false, false
	}
	return theirs.Clock == ours.Clock, theirs.Data == ours.Data
}
