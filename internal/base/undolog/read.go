package undolog

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"slices"
)

// A Position identifies a record. Newer records have higher positions.
type Position struct {
	Block uint64 // the number of the segment
	Index int
}

func (p Position) compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Block, q.Block), cmp.Compare(p.Index, q.Index))
}

// A snapshot lists the segments that a log had at one moment.
type snapshot struct {
	segments []segment
	lastAt   int64
	frames   uint64
}

// snapshot returns the segments with all changes so far.
func (l *Log) snapshot() (snapshot, error) {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	err := l.flush()
	return snapshot{slices.Clone(l.segments), l.lastAt, l.frames}, err
}

// index returns the index of a segment in l.segments. The caller must hold l.fileMu.
func (l *Log) index(number uint64) (int, bool) {
	return slices.BinarySearchFunc(l.segments, number, func(s segment, n uint64) int { return cmp.Compare(s.number, n) })
}

// readSegment returns the records of snap.segments[i], which are none if it has been evicted. If
// records are damaged or missing, it adds a gap to the log.
func (l *Log) readSegment(snap snapshot, i int) (records []record, err error) {
	s, last, endMs := snap.segments[i], i == len(snap.segments)-1, snap.lastAt
	if s.size == 0 && last {
		return nil, nil
	}
	b, err := os.ReadFile(l.path(s.name()))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var incomplete bool
	if last { // the file may have grown since
		incomplete, b = int64(len(b)) < s.size, b[:min(int64(len(b)), s.size)]
	}
	frames, _ := decodeFrames(b)
	if !last {
		next := snap.segments[i+1]
		incomplete, endMs = !sealed(frames) || next.number != s.number+1, next.since
	}
	var gaps []Gap
	at, damaged, count := s.since, false, 0
	for _, f := range frames {
		count += len(f.records)
	}
	records = make([]record, 0, count)
	for _, f := range frames {
		if damaged = damaged || f.damaged; len(f.records) > 0 {
			if damaged {
				gaps = append(gaps, Gap{at, f.records[0].at, reasonDamaged})
			}
			records, at, damaged = append(records, f.records...), f.records[len(f.records)-1].at, false
		}
	}
	if damaged || incomplete {
		gaps = append(gaps, Gap{at, endMs, reasonDamaged})
	}

	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.deleted.Load() {
		return nil, ErrErased
	}
	if now, ok := l.index(s.number); ok {
		for _, g := range gaps {
			l.addGap(g, nil)
		}
		if !last {
			l.segments[now].regularFrom = regularFrom(records)
		}
	}
	return records, nil
}

// backward calls visit for the records of snap, from the newest to the oldest, until visit returns
// false. It omits the segments for which skip, if not nil, returns true. If the clock was set back,
// a record gets the time of the next one, so that times never increase.
func (l *Log) backward(ctx context.Context, snap snapshot, skip func(segment) bool, visit func(Position, *record) bool) error {
	next := int64(math.MaxInt64)
	for i, s := range slices.Backward(snap.segments) {
		if skip != nil && skip(s) {
			continue
		}
		records, err := l.readSegment(snap, i)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for j := range slices.Backward(records) {
			r := &records[j]
			next = min(next, r.at)
			if r.at = next; !visit(Position{s.number, j}, r) {
				return nil
			}
		}
	}
	return nil
}
