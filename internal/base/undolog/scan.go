package undolog

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

const (
	// maxActiveScans is how many pages a store reads at once. Each takes a segment's decoded
	// records and two sorters' buffers, which bounds the memory of any number of readers.
	maxActiveScans = 2
	// maxIdleScans limits the scans that wait for the request of their next page.
	maxIdleScans = 32
	// chunkKeys is for how many keys a scan reads the live cells at once.
	chunkKeys = 4096
)

// Live gives access to the current cells of a replica.
type Live interface {
	// Cells returns the cells of a key.
	Cells(key string) []*crdt.Cell
	// AppendCells appends the cells of a few keys that have the prefix and are >= from, in key
	// order. next is the key with which to continue, or empty.
	AppendCells(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string)
}

// A scan reads the records of a query once, and sorts them for all pages of the result.
type scan struct {
	scanID
	sorter    sorter
	head      Position // the newest record that has been read
	frames    uint64   // files.frames at that time
	covered   *Coverage
	erasures  erasures // when the scan began
	idleSince time.Time
	elements  *Elements // only for scanElements

	predecessorRead bool
	removedEarlier  writeSet // see logIndex; nil until the scan has borrowed
}

// erasures holds Log.erased of a scan's log, and of its predecessor.
type erasures [2]*func(*crdt.Cell) bool

func (id *scanID) currentErasures() (e erasures) {
	e[0] = id.log.erased.Load()
	if l := id.query.Predecessor; l != nil {
		e[1] = l.erased.Load()
	}
	return e
}

// A scanID says which page a scan can continue with.
type scanID struct {
	log   *Log
	query Query
	kind  scanKind
	next  Cursor
}

type scanKind uint8

const (
	scanAllKeys scanKind = iota
	scanChangedKeys
	scanChanges
	scanElements
)

// scans holds the scans of a store. A reader whose idle scan was dropped starts a new one.
type scans struct {
	slots chan struct{} // has an element for each active scan
	mu    sync.Mutex    // protects idle
	idle  []*scan       // oldest first
}

// begin waits for a slot, and returns the idle scan with the given ID or a new one. The caller
// must call end.
func (ss *scans) begin(ctx context.Context, id scanID) (sc *scan, resumed bool, err error) {
	select {
	case ss.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
	id.query.CatchingUp = false
	if sc = ss.take(id); sc != nil {
		return sc, true, nil
	}
	return newScan(id), false, nil
}

// take removes and returns the idle scan with the given ID, or returns nil.
func (ss *scans) take(id scanID) *scan {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	i := slices.IndexFunc(ss.idle, func(sc *scan) bool { return sc.scanID == id })
	if i < 0 {
		return nil
	}
	sc := ss.idle[i]
	ss.idle = slices.Delete(ss.idle, i, i+1)
	return sc
}

func newScan(id scanID) *scan {
	sc := &scan{scanID: id, sorter: sorter{dir: id.log.store.opts.Dir, order: byKey}, erasures: id.currentErasures()}
	if id.kind == scanChanges {
		sc.sorter.order = newestFirst
	}
	return sc
}

// end releases the slot of sc. If keep is set, sc waits for the next page.
func (ss *scans) end(sc *scan, keep bool) {
	defer func() { <-ss.slots }()
	if keep {
		ss.park(sc)
	} else {
		sc.sorter.close()
	}
}

// park makes sc wait for the next page.
func (ss *scans) park(sc *scan) {
	free, size := sc.log.store.opts.Space()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if sc.outdated() {
		sc.sorter.close()
		return
	}
	sc.sorter.pause()
	sc.idleSince = time.Now()
	ss.idle = append(ss.idle, sc)
	if short := size > 0 && free < min(minFree, size/3); len(ss.idle) > maxIdleScans || short && len(ss.idle) > 1 {
		ss.idle[0].sorter.close()
		ss.idle = slices.Delete(ss.idle, 0, 1)
	}
}

// drop closes the idle scans for which match returns true.
func (ss *scans) drop(match func(*scan) bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.idle = slices.DeleteFunc(ss.idle, func(sc *scan) bool {
		if !match(sc) {
			return false
		}
		sc.sorter.close()
		return true
	})
}

// outdated reports whether sc may hold values that have been erased since.
func (sc *scan) outdated() bool {
	earlier := sc.query.Predecessor
	return sc.log.deleted.Load() || earlier != nil && earlier.deleted.Load() || sc.currentErasures() != sc.erasures
}

// coverage returns the coverage of the scan's query q.
func (sc *scan) coverage(ctx context.Context, q Query) (Coverage, error) {
	if sc.covered == nil {
		c, err := sc.log.coverage(ctx, q)
		if err == nil && q.Predecessor != nil {
			c, err = sc.joinCoverage(ctx, c)
		}
		if err != nil {
			return c, err
		}
		sc.covered = &c
	}
	reach, _ := sc.log.Reach()
	sc.covered.addGaps(reach.Gaps, q.AtMs)
	c := *sc.covered
	if c.Gaps = slices.Clone(c.Gaps); sc.outdated() {
		return c, ErrErased
	}
	return c, sc.sorter.err
}

// extend sorts the changes of the keys >= from that the scan has not read yet. The first call goes
// back to the query's time, but not below the position floor.
func (sc *scan) extend(ctx context.Context, from string, floor Position) error {
	snap, err := sc.log.snapshot()
	if err != nil || sc.frames == snap.frames && sc.head != (Position{}) {
		return err
	}
	read := sc.head
	match := func(key string) bool { return key >= from && sc.query.match(key) }
	skip := func(s segment) bool { return s.number < read.Block }
	err = sc.log.backward(ctx, snap, skip, func(p Position, r *record) bool {
		if p.compare(sc.head) > 0 {
			sc.head = p
		}
		if read == (Position{}) && (r.at <= sc.query.AtMs || p.compare(floor) < 0) || p.compare(read) <= 0 {
			return false
		}
		sc.add(p, r, sc.erasures[0], match)
		return true
	})
	sc.frames = snap.frames
	if err == nil {
		err = sc.readPredecessor(ctx, match)
	}
	if err == nil {
		err = sc.borrow(ctx, match)
	}
	return cmp.Or(err, sc.sorter.err)
}

// add sorts the changes in r of the keys that match.
func (sc *scan) add(p Position, r *record, erased *func(*crdt.Cell) bool, match func(key string) bool) {
	if erased != nil { // the segment may not have been rewritten yet
		r.erase(*erased)
	}
	r.byKey(match, func(key string, part *record) {
		sc.sorter.add(Cursor{p, key}, func(e *encoder) { e.record(part) })
	})
}

// walk calls visit for the keys >= from until it returns false, and returns that key.
//
// The formula for past cells holds only if the live cells are read before the log. So walk reads
// them in chunks, and after each chunk adds the log's newest records to the scan.
func (sc *scan) walk(ctx context.Context, from string, floor Position, live Live, visit func(*Timeline) (bool, error)) (next string, err error) {
	for {
		if sc.kind != scanAllKeys && sc.head == (Position{}) {
			if err := sc.extend(ctx, from, floor); err != nil {
				return "", err
			}
		}
		chunk, end := sc.readChunk(live, from)
		if err := cmp.Or(ctx.Err(), sc.extend(ctx, from, floor)); err != nil {
			return "", err
		}
		if next, err = sc.walkChunk(chunk, end, visit); next != "" || end == "" || err != nil {
			return next, cmp.Or(err, sc.sorter.err)
		}
		from = end
	}
}

type liveKey struct {
	key   string
	cells []*crdt.Cell
}

// readChunk returns the next keys with their live cells. The chunk ends before the key end, which
// is empty if it is the last.
func (sc *scan) readChunk(live Live, from string) (chunk []liveKey, end string) {
	switch {
	case sc.query.Exact && sc.kind == scanAllKeys:
		return []liveKey{{sc.query.Prefix, live.Cells(sc.query.Prefix)}}, ""
	case sc.kind == scanAllKeys:
		cells, end := live.AppendCells(nil, sc.query.Prefix, from)
		for end != "" && len(cells) < chunkKeys {
			cells, end = live.AppendCells(cells, sc.query.Prefix, end)
		}
		for len(cells) > 0 {
			n := 1
			for n < len(cells) && cells[n].Key == cells[0].Key {
				n++
			}
			chunk, cells = append(chunk, liveKey{cells[0].Key, cells[:n]}), cells[n:]
		}
		return chunk, end
	}
	for sc.sorter.merge(); ; sc.sorter.skip() {
		c, ok := sc.sorter.peek()
		switch {
		case !ok:
			return chunk, ""
		case len(chunk) > 0 && chunk[len(chunk)-1].key == c.Key:
		case len(chunk) == chunkKeys:
			return chunk, c.Key
		default:
			chunk = append(chunk, liveKey{c.Key, live.Cells(c.Key)})
		}
	}
}

func (sc *scan) walkChunk(chunk []liveKey, end string, visit func(*Timeline) (bool, error)) (next string, err error) {
	gaps := sc.gaps()
	s := &sc.sorter
	for s.merge(); ; s.commit() {
		c, changed := s.peek()
		changed = changed && (end == "" || c.Key < end)
		t := sc.timeline(c.Key, nil, gaps)
		// In a scan of changed keys, a key that is not in the chunk has changed only just now.
		wanted := sc.kind == scanAllKeys
		if len(chunk) > 0 && (!changed || chunk[0].key <= c.Key) {
			t, chunk, wanted = sc.timeline(chunk[0].key, chunk[0].cells, gaps), chunk[1:], true
		} else if !changed {
			return "", nil
		}
		if wanted {
			if more, err := visit(&t); !more || err != nil {
				return t.Key, err
			}
		}
		s.skipKey(t.Key)
	}
}

// Keys calls visit for the keys of q that are >= from, in order. These are the keys that have
// changed since q.AtMs and, unless changedOnly is set, those that are live. If visit returns false,
// Keys returns that key as next. A call with from = next soon afterwards continues the same scan.
func (l *Log) Keys(ctx context.Context, q Query, from string, changedOnly bool, live Live, visit func(*Timeline) (more bool, err error)) (next string, c Coverage, err error) {
	id := scanID{log: l, query: q, next: Cursor{Key: from}}
	if changedOnly {
		id.kind = scanChangedKeys
	}
	sc, _, err := l.store.scans.begin(ctx, id)
	if err != nil {
		return "", c, err
	}
	defer func() { l.store.scans.end(sc, next != "" && err == nil) }()
	if sc.next.Key, err = sc.walk(ctx, from, Position{}, live, visit); err == nil {
		c, err = sc.coverage(ctx, q)
	}
	return sc.next.Key, c, err
}
