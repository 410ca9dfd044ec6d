package undolog

import (
	"context"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Lenders are the logs of other replicas. A log that has missed writes, as in a partition, has only their
// outcome, and the time at which that arrived. A lender that has received them in time has each of them.
//
// An implementation must be comparable, because it is part of a [Query].
type Lenders interface {
	Nodes() []string
	// Export calls [Log.Export] at a node, for a piece with all its records. That node's clock is ahead by skewMs.
	Export(ctx context.Context, node string, below uint64) (p Piece, skewMs int64, err error)
}

// borrowedBlock is the Position.Block of all borrowed records. It is above every segment, so they are
// the first items of their key.
const borrowedBlock = math.MaxUint64

// A borrower adds the records of lenders to a scan, unless the scan's log has them.
type borrower struct {
	scan     *scan
	match    func(key string) bool
	next     Position
	own      logIndex
	borrowed writeSet
}

// borrow sorts the lenders' changes of the keys that match, unless it has done so before.
func (sc *scan) borrow(ctx context.Context, match func(key string) bool) error {
	if sc.query.Lenders == nil || sc.removedEarlier != nil {
		return nil
	}
	own, err := newLogIndex(ctx, sc.log, sc.query.AtMs)
	if err != nil {
		return err
	}
	sc.removedEarlier = own.removedEarlier
	b := borrower{sc, match, Position{borrowedBlock, math.MaxInt32}, own, make(writeSet)}
	for _, node := range sc.query.Lenders.Nodes() {
		if err := b.read(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// read goes back through the log of a lender. It passes the time of the query, because earlier writes may
// have arrived after it, and stops at a write that both replicas have received in time.
func (b *borrower) read(ctx context.Context, node string) error {
	nextMs := b.scan.log.store.opts.Now().UnixMilli()
	for below := uint64(math.MaxUint64 - 1); ; { // MaxUint64 would start a handover
		p, skewMs, err := b.scan.query.Lenders.Export(ctx, node, below)
		if err != nil || p.Number == 0 {
			return err
		}
		records, err := p.records(below, skewMs)
		if err != nil {
			return err
		}
		sinceMs := p.SinceMs - skewMs
		if err := b.own.extend(ctx, sinceMs-overlapMs); err != nil {
			return err
		}
		for i := range slices.Backward(records) {
			r := &records[i]
			misdated := r.at > nextMs+lateMs // the lender's clock has been set back since
			nextMs = min(nextMs, r.at)
			if misdated || !r.timely() || r.empty() {
				continue
			}
			if r.at <= b.own.missedSinceMs && b.own.timely.covers(r) {
				return nil
			}
			b.add(r)
		}
		if sinceMs <= min(b.own.missedSinceMs, b.own.startMs) {
			return nil
		}
		below = p.Number
	}
}

// add sorts the parts of r that no log has provided yet. A part keeps all its added cells, which identify the write.
func (b *borrower) add(r *record) {
	r.flags = 0
	r.removed = slices.DeleteFunc(r.removed, func(c *crdt.Cell) bool {
		return b.own.timely.has(c.Dot, r.author.Node) || b.borrowed.has(c.Dot, r.author.Node)
	})
	b.next.Index--
	r.byKey(b.match, func(_ string, part *record) {
		// If the log has the op itself, it may also be the lender's clock that dates it too early.
		doubtful := part.at <= b.own.atMs && b.own.late.overlaps(part)
		if !doubtful && !b.own.timely.covers(part) && !b.borrowed.covers(part) {
			b.borrowed.addRecord(part)
			b.scan.add(b.next, part, b.scan.erasures[0], anyKey)
		}
	})
}

// timely reports whether r has the author and the time of one write.
func (r *record) timely() bool { return r.author.Node != "" && r.delay <= lateMs }

// A logIndex says which writes the newest segments of a log have.
type logIndex struct {
	log     *Log
	snap    snapshot
	atMs    int64 // the time of the query
	startMs int64 // that of the log

	oldest         uint64   // the number of the oldest segment that has been read
	timely, late   writeSet // the records that have an author
	removedEarlier writeSet // the cells that were gone at atMs, whichever node had removed them
	missedSinceMs  int64    // when the oldest write that has arrived after atMs was made, as far as is known
}

func newLogIndex(ctx context.Context, l *Log, atMs int64) (logIndex, error) {
	snap, err := l.snapshot()
	if err != nil {
		return logIndex{}, err
	}
	reach, _ := l.Reach() // the scan reports a deleted log
	x := logIndex{l, snap, atMs, reach.Start.ToMs, math.MaxUint64, make(writeSet), make(writeSet), make(writeSet), atMs}
	return x, x.extend(ctx, atMs)
}

// extend reads the segments that have records after sinceMs.
func (x *logIndex) extend(ctx context.Context, sinceMs int64) error {
	for i, s := range slices.Backward(x.snap.segments) {
		if s.number < x.oldest {
			records, err := x.log.readSegment(x.snap, i)
			if err != nil {
				return err
			}
			for j := range records {
				x.add(&records[j])
			}
			x.oldest = s.number
		}
		if s.since <= sinceMs || ctx.Err() != nil {
			break
		}
	}
	return ctx.Err()
}

func (x *logIndex) add(r *record) {
	if r.timely() {
		x.timely.addRecord(r)
	} else if r.author.Node != "" {
		x.late.addRecord(r)
	}
	if r.at > x.atMs {
		x.missedSinceMs = min(x.missedSinceMs, r.at-r.delay)
		return
	}
	for _, c := range r.removed {
		x.removedEarlier.add(c.Dot, "")
	}
}

// A writeSet is a bitmap of dots for each node that has removed cells, and one for the added cells, whose
// node is "". The dots of a writer are consecutive, so it is far smaller than the records.
type writeSet map[writeWord]uint64

type writeWord struct {
	node  string
	inc   crdt.Inc
	index uint64
}

func (s writeSet) add(dot crdt.Dot, node string) {
	s[writeWord{node, dot.Inc, dot.Seq / 64}] |= 1 << (dot.Seq % 64)
}

func (s writeSet) has(dot crdt.Dot, node string) bool {
	return s[writeWord{node, dot.Inc, dot.Seq / 64}]&(1<<(dot.Seq%64)) != 0
}

func (s writeSet) addRecord(r *record) {
	for _, id := range r.added {
		s.add(id.dot, "")
	}
	for _, c := range r.removed {
		s.add(c.Dot, r.author.Node)
	}
}

// overlaps reports whether s has some cell that r adds or removes.
func (s writeSet) overlaps(r *record) bool {
	return slices.ContainsFunc(r.added, func(id cellID) bool { return s.has(id.dot, "") }) ||
		slices.ContainsFunc(r.removed, func(c *crdt.Cell) bool { return s.has(c.Dot, r.author.Node) })
}

// covers reports whether s has every cell that r adds or removes.
func (s writeSet) covers(r *record) bool {
	return !slices.ContainsFunc(r.added, func(id cellID) bool { return !s.has(id.dot, "") }) &&
		!slices.ContainsFunc(r.removed, func(c *crdt.Cell) bool { return !s.has(c.Dot, r.author.Node) })
}
