package undolog

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// overlapMs is how far apart two replicas may date the same change, unless one marks it as late.
const overlapMs = 5000

// A Piece is a part of a log in transit to another node: one segment, with the log's reach.
type Piece struct {
	Reach   Reach
	Number  uint64 // of the segment; 0 if the log has no more pieces
	SinceMs int64  // the records are after this time
	Frames  []byte
}

// records decodes p, which a node whose clock is ahead by skewMs has exported for the given number.
func (p *Piece) records(below uint64, skewMs int64) ([]record, error) {
	frames, _ := decodeFrames(p.Frames)
	if p.Number >= below || len(frames) != 1 || frames[0].damaged {
		return nil, errMalformed
	}
	records := frames[0].records
	for i := range records {
		records[i].at -= skewMs
	}
	return records, nil
}

// Export returns the newest piece below the given number that a log starting at untilMs may lack.
func (l *Log) Export(ctx context.Context, below uint64, untilMs int64) (p Piece, err error) {
	snap, err := l.snapshot()
	for i := len(snap.segments) - 1; i >= 0 && below > 0 && p.Number == 0 && err == nil; i-- {
		s := snap.segments[i]
		if s.number >= below || s.regularFrom > untilMs+overlapMs {
			continue
		}
		var records []record
		records, err = l.readSegment(snap, i)
		records = slices.DeleteFunc(records, func(r record) bool { return r.regular() && r.at > untilMs+overlapMs })
		if l.eraseFrom(records); len(records) > 0 || s.since < untilMs {
			p = Piece{Number: s.number, SinceMs: s.since, Frames: (&frame{records: records}).appendTo(nil)}
		}
		err = errors.Join(err, ctx.Err())
	}
	var ok bool
	if p.Reach, ok = l.Reach(); !ok && err == nil {
		err = ErrErased
	}
	return p, err
}

// Inherit extends l backward with the log of another replica, until that log, the retention period
// or the budget ends. The other replica must have every write that this one had when l began.
// export must call Export on its log, and its clock must be ahead by skewMs.
//
// Each piece is stored atomically, so an interrupted call leaves a valid log that can inherit again.
func (l *Log) Inherit(ctx context.Context, skewMs int64, export func(below uint64, untilMs int64) (Piece, error)) error {
	reach, ok := l.Reach()
	if !ok {
		return ErrErased
	}
	untilMs := reach.Start.ToMs
	for below := uint64(math.MaxUint64); l.CanInherit(); {
		p, err := export(below, untilMs+skewMs)
		if err != nil || p.Number == 0 {
			return err
		}
		records, err := p.records(below, skewMs)
		if err != nil {
			return err
		}
		if records, err = l.withoutKnown(ctx, records, untilMs); err != nil {
			return err
		}
		if err := l.prepend(records, &p, untilMs, skewMs); err != nil {
			return err
		}
		below = p.Number
	}
	return nil
}

// CanInherit reports whether l lacks older changes that it would keep.
func (l *Log) CanInherit() bool {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.flush() != nil || len(l.segments) == 0 || l.state.Whole {
		return false
	}
	first, retention := l.segments[0], l.retention.Load()
	return first.number == l.state.First && (retention == 0 || first.since > l.store.opts.Now().UnixMilli()-retention)
}

// withoutKnown removes the cells that l has recorded itself from the records of another replica,
// and dates the rest no later than untilMs, when l began. Times cannot tell which changes both
// logs have, because a change reaches each replica at another time.
func (l *Log) withoutKnown(ctx context.Context, records []record, untilMs int64) ([]record, error) {
	if len(records) == 0 || records[len(records)-1].at < untilMs-overlapMs {
		return records, nil
	}
	// The maps say whether l has the cell.
	removed, added := make(map[cellID]bool), make(map[cellID]bool)
	for _, r := range records {
		for _, c := range r.removed {
			removed[cellID{c.Key, c.Dot}] = false
		}
		for _, id := range r.added {
			added[id] = false
		}
	}
	mark := func(cells map[cellID]bool, id cellID) {
		if _, ok := cells[id]; ok {
			cells[id] = true
		}
	}
	snap, err := l.snapshot()
	if err != nil {
		return nil, err
	}
	later := func(s segment) bool { return s.since > records[len(records)-1].at+overlapMs }
	err = l.backward(ctx, snap, later, func(_ Position, r *record) bool {
		for _, c := range r.removed {
			mark(removed, cellID{c.Key, c.Dot})
		}
		for _, id := range r.added {
			mark(added, id)
		}
		return true
	})
	var unknown []record
	for _, r := range records {
		wasEmpty := r.empty()
		r.removed = slices.DeleteFunc(r.removed, func(c *crdt.Cell) bool { return removed[cellID{c.Key, c.Dot}] })
		r.added = slices.DeleteFunc(r.added, func(id cellID) bool { return added[id] })
		if !r.empty() || wasEmpty && r.at <= untilMs {
			r.at = min(r.at, untilMs)
			unknown = append(unknown, r)
		}
	}
	return unknown, err
}

// prepend stores the records of p as the first segment of l.
func (l *Log) prepend(records []record, p *Piece, untilMs, skewMs int64) error {
	l.rewriteMu.Lock()
	defer l.rewriteMu.Unlock()
	if !l.store.hasSpace() {
		return errLowSpace
	}
	l.eraseFrom(records)
	var b []byte
	for _, f := range splitFrames(records) {
		b = f.appendTo(b)
	}
	b = (&frame{flags: frameSeal}).appendTo(b)
	temp, err := l.writeTemp("inherited", b)
	if err != nil {
		return err
	}
	defer os.Remove(temp)

	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if len(l.segments) == 0 || l.segments[0].number != l.state.First { // evicted meanwhile
		return nil
	}
	first := l.segments[0]
	s := segment{number: first.number - 1, since: min(p.SinceMs-skewMs, first.since), size: int64(len(b))}
	for _, g := range p.Reach.Gaps { // they must be on disk before the records that precede them
		if g.FromMs-skewMs < untilMs {
			l.state.Gaps = addGap(l.state.Gaps, Gap{g.FromMs - skewMs, min(g.ToMs-skewMs, untilMs), g.Reason})
		}
	}
	before := l.state
	l.state.First, l.state.Reason, l.saved = s.number, p.Reach.Start.Reason, false
	l.state.Whole = p.Reach.Whole && p.SinceMs == p.Reach.Start.ToMs
	if err = l.saveState(); err == nil {
		err = os.Rename(temp, l.path(s.name()))
	}
	if err != nil {
		l.state, l.saved = before, false
		return err
	}
	l.needsSync(".")
	l.segments = slices.Insert(l.segments, 0, s)
	l.bytes.Add(s.diskBytes())
	l.store.grown()
	return nil
}
