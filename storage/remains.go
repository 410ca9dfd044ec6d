package storage

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
)

// remains collects the readable content of a damaged store.
//
// A dot that is in a clock without its cell means a deletion, which anti-entropy would copy to
// the peers. The stored clocks are therefore trusted only where no cell can be missing.
type remains struct {
	keyspaces map[string]*keyspaceRemains
	hlcBound  crdt.HLC
	loss      damage.Loss

	nodeID string // empty if the bbolt file's position is unreadable
	next   uint64 // the next record of the log; 0 if unknown
	// incomplete means that earlier writes may be missing from a keyspace that first appears
	// in the log.
	incomplete bool

	// These fields describe the tree of the bbolt file that was read.
	lacksKeyspaces bool // it may have further keyspaces
	lacksBuckets   bool // that, or the totals of a keyspace are unreadable
	mayBeStale     bool // a later transaction may have freed its pages
	continued      bool // see logStart.continues
}

type keyspaceRemains struct {
	cells   map[crdt.Dot]*crdt.Cell
	clock   *crdt.Clock
	pending map[crdt.Dot]struct{}

	// want has the totals that the bbolt file stores, if hasTotals is set, and got those of its
	// readable elements, without the doubtful cells.
	want, got totals
	hasTotals bool

	gaps        []dotRange        // contain every cell that is unreadable in the bbolt file
	damaged     map[crdt.Dot]bool // the unreadable cells whose dot is known
	damagedKeys []string          // see damage.Keyspace.Keys
	doubtful    map[crdt.Dot]bool // the cells that may have been deleted; see adopt

	// frozen means that later clock entries are ignored, because they may cover the cells of a
	// lost record. dropped has the cells that the log has removed since.
	frozen  bool
	dropped []crdt.Dot
}

// A dotRange is the set of dots strictly between two dots.
type dotRange struct {
	after, before crdt.Dot
	unknown       bool // it may contain cells that are not in keyspaceRemains.damaged
}

// lastDot is above every dot, as the zero Dot is below every dot.
var lastDot = crdt.Dot{Inc: math.MaxUint64, Seq: math.MaxUint64}

func newRemains() *remains {
	return &remains{keyspaces: make(map[string]*keyspaceRemains), loss: damage.Loss{Keyspaces: make(map[string]damage.Keyspace)}}
}

func newKeyspaceRemains() *keyspaceRemains {
	return &keyspaceRemains{
		cells:    make(map[crdt.Dot]*crdt.Cell),
		clock:    crdt.NewClock(),
		pending:  make(map[crdt.Dot]struct{}),
		damaged:  make(map[crdt.Dot]bool),
		doubtful: make(map[crdt.Dot]bool),
	}
}

// readLog applies the readable records of the log, from r.next on. It leaves r.next above all
// records and segments.
func (r *remains) readLog(ctx context.Context, dir string) error {
	firsts, err := listSegments(dir)
	if err != nil {
		return err
	}
	if r.next == 0 && len(firsts) > 0 {
		if r.next = firsts[0]; r.next == 1 { // the log has every write, so the bbolt file adds nothing
			*r = *newRemains()
			r.next = 1
		} else {
			r.freeze()
		}
	}
	r.loss.LogEnd = true
	for i, first := range firsts {
		if i+1 < len(firsts) && firsts[i+1] <= r.next {
			continue // checkpointed
		}
		if err := r.readSegment(ctx, segmentPath(dir, first), first); err != nil {
			return err
		}
	}
	end, err := readLogEnd(dir)
	if err != nil {
		return err
	}
	if r.next < end.next && (r.nodeID == "" || r.nodeID == end.nodeID) {
		r.loss.LogEnd = true
	}
	if r.next = max(r.next, 1); len(firsts) > 0 {
		r.next = max(r.next, firsts[len(firsts)-1]+1)
	}
	return nil
}

// readSegment applies the readable records of a segment. It sets r.loss.LogEnd as if the
// segment were the last.
func (r *remains) readSegment(ctx context.Context, path string, first uint64) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	header, hasHeader := parseSegmentHeader(data)
	switch {
	case !hasHeader:
	case header.version != formatVersion:
		return fmt.Errorf("%s: %w %d", path, ErrFormat, header.version)
	case r.nodeID != "" && header.nodeID != r.nodeID:
		return nil // the segment belongs to another store
	default:
		r.skipTo(first)
		r.loss.LogEnd = false
	}
	end := int64(segmentHeaderSize) // of the last valid record
	for at := end; at < int64(len(data)) && ctx.Err() == nil; {
		h, ok := parseRecordHeader(data[at:])
		if !ok || at+h.size() > int64(len(data)) {
			at++
			continue
		}
		payload := data[at+recordHeaderSize:][:h.length]
		if at += h.size(); checksum(payload) != h.crc {
			continue
		}
		r.skipTo(h.seq)
		if h.kind == recordBatch && h.seq == r.next {
			mask(payload, h.seq)
			r.applyRecord(payload)
		}
		end, r.loss.LogEnd = at, h.kind == recordSeal
	}
	if end < int64(len(data)) {
		torn, _ := tornTail(data[end:], end, r.next)
		r.loss.LogEnd = r.loss.LogEnd || !torn
	}
	return ctx.Err()
}

// skipTo counts the records before seq that have not been applied as lost.
func (r *remains) skipTo(seq uint64) {
	if seq > r.next {
		r.loss.LogRecords += seq - r.next
		r.next = seq
		r.freeze()
	}
}

func (r *remains) freeze() {
	r.incomplete = true
	for _, ks := range r.keyspaces {
		ks.frozen = true
	}
}

// applyRecord applies the batch of the record r.next, and advances r.next.
func (r *remains) applyRecord(payload []byte) {
	var dec batchDecoder
	b, err := dec.decode(payload)
	if err != nil || checkBatch(&b) != nil {
		r.skipTo(r.next + 1)
		return
	}
	for _, put := range dec.puts {
		c, _ := decodeCell(payload[put.span.at:put.span.end()]) // dec has verified it
		b.Keyspaces[put.keyspace].Put = append(b.Keyspaces[put.keyspace].Put, c)
	}
	r.next++
	r.hlcBound = max(r.hlcBound, b.HLCBound)
	for _, kb := range b.Keyspaces {
		if kb.Reset {
			delete(r.keyspaces, kb.Name)
			delete(r.loss.Keyspaces, kb.Name)
		}
		if kb.gone() {
			continue
		}
		ks := r.keyspaces[kb.Name]
		if ks == nil {
			ks = newKeyspaceRemains()
			ks.frozen = r.incomplete && !kb.Reset
			r.keyspaces[kb.Name] = ks
		}
		ks.apply(&kb)
	}
}

func decodeCell(encoded []byte) (*crdt.Cell, error) {
	var dec crdt.Decoder
	var c crdt.Cell
	dec.Reset(encoded)
	if err := dec.SharedCell(&c); err != nil {
		return nil, err
	}
	return c.Pack(), nil
}

func (ks *keyspaceRemains) apply(b *KeyspaceBatch) {
	for _, c := range b.Put {
		ks.cells[c.Dot] = c
		delete(ks.doubtful, c.Dot)
	}
	for _, d := range b.Drop {
		delete(ks.cells, d)
		delete(ks.doubtful, d)
	}
	for _, d := range b.PendingAdd {
		ks.pending[d] = struct{}{}
	}
	for _, d := range b.PendingDrop {
		delete(ks.pending, d)
	}
	if ks.frozen || len(ks.gaps) > 0 {
		ks.dropped = append(ks.dropped, b.Drop...)
	}
	if !ks.frozen {
		for _, e := range b.Clock {
			ks.clock.Set(e.Inc, e.Entry)
		}
	}
}

// state returns the content of the new store, with the cells in the order of their dots. It adds
// the doubtful cells to r.loss.
func (r *remains) state() State {
	st := State{NodeID: newNodeID(), HLCBound: r.hlcBound, Keyspaces: make(map[string]KeyspaceState)}
	for name, ks := range r.keyspaces {
		live := slices.SortedFunc(maps.Keys(ks.cells), crdt.Dot.Compare)
		if loss, damaged := r.loss.Keyspaces[name]; damaged {
			ks.clock = withoutGaps(ks.clock, ks.gaps)
			loss.Doubtful = ks.doubtfulKeys()
			r.loss.Keyspaces[name] = loss
		}
		if ks.frozen || len(ks.gaps) > 0 {
			ks.clock.AddAll(crdt.DotsOf(slices.Concat(live, ks.dropped)...))
			maps.DeleteFunc(ks.pending, func(d crdt.Dot, _ struct{}) bool { return ks.clock.Contains(d) })
		}
		cells := make([]*crdt.Cell, len(live))
		for i, d := range live {
			cells[i] = ks.cells[d]
			st.HLCBound = max(st.HLCBound, cells[i].HLC) // the stored bound may be lost
		}
		st.Keyspaces[name] = KeyspaceState{Cells: cells, Clock: ks.clock, Pending: dotsOf(ks.pending)}
	}
	return st
}

// doubtfulKeys returns the sorted keys of the doubtful cells.
func (ks *keyspaceRemains) doubtfulKeys() (keys []string) {
	for d := range ks.doubtful {
		keys = append(keys, ks.cells[d].Key)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// withoutGaps returns clock without the dots in gaps, which must ascend. The result has no
// horizon, below which an incarnation whose entry was lost would count as seen.
func withoutGaps(clock *crdt.Clock, gaps []dotRange) *crdt.Clock {
	out := crdt.NewClock()
	for inc, entry := range clock.All() {
		if inc == 0 {
			continue
		}
		var kept crdt.Dots
		keep := func(from, to crdt.Dot) {
			if inc < from.Inc || inc > to.Inc {
				return
			}
			for _, sp := range entry.Dots(inc) {
				if inc == from.Inc {
					sp.Lo = max(sp.Lo, from.Seq)
				}
				if inc == to.Inc {
					sp.Hi = min(sp.Hi, to.Seq)
				}
				if sp.Lo <= sp.Hi {
					kept = append(kept, sp)
				}
			}
		}
		var from crdt.Dot
		for _, gap := range gaps {
			keep(from, gap.after)
			from = gap.before
		}
		keep(from, lastDot)
		out.Set(inc, crdt.Entry{Closed: entry.Closed})
		out.AddAll(kept)
	}
	return out
}
