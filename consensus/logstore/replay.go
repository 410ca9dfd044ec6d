package logstore

import (
	"bytes"
	"cmp"
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/storage"
)

// A replay rebuilds a store's in-memory state from the journal.
type replay struct {
	store  *Store
	bytes  uint64 // total size of all segments, which bounds the number of entries
	groups map[uint32]*Group
	names  map[string]uint32
	next   uint32 // next unused group number
	commit uint64 // commit number of the last frame read; 0 before the first
	sealed bool   // the last frame read was the record that ends a segment
	closed bool   // the last frame read was the record of a clean shutdown
}

// recover reads and verifies all segments, and rebuilds the store's state from them. A
// torn last commit is discarded.
func (s *Store) recover() error {
	numbers, err := s.list()
	if err != nil {
		return err
	}
	if len(numbers) == 0 {
		return s.initEmpty()
	}
	r := &replay{store: s, groups: make(map[uint32]*Group), names: make(map[string]uint32)}
	for i, number := range numbers {
		if i > 0 && number != numbers[i-1]+1 {
			return s.missing(numbers[i-1] + 1)
		}
		seg, id, err := openSegment(s.dir, number)
		if err != nil {
			return err
		}
		s.segments = append(s.segments, seg)
		if i == 0 {
			s.id = id
		}
		if id != s.id {
			return seg.damage("this Raft log segment belongs to another store; it may have been copied from another data directory")
		}
		r.bytes += uint64(seg.size)
	}
	var image []byte
	for i, seg := range slices.Clone(s.segments) {
		if image, err = seg.read(image, seg.size); err != nil {
			return err
		}
		// The previous segment has no end marker (seal record), so it is still in use.
		// seg must therefore be an empty, preallocated segment.
		if i > 0 && !r.sealed {
			if i < len(numbers)-1 || r.commit == 0 || leadingZeros(image[segmentHead:]) != seg.size-segmentHead {
				return seg.damage("corrupt Raft log: this Raft log segment is in use, but the previous segment lacks its end marker")
			}
			s.segments = s.segments[:i]
			s.segmentReady <- newSegment{segment: seg}
			s.requested = true
			break
		}
		if err := r.segment(seg, image); err != nil {
			return err
		}
	}
	if r.sealed {
		return s.missing(numbers[len(numbers)-1] + 1)
	}
	if err := r.finish(); err != nil {
		return err
	}
	return s.syncRecovered()
}

// list returns the segment numbers in ascending order, and deletes incomplete segment
// files.
func (s *Store) list() (numbers []uint32, err error) {
	files, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name(), segmentSuffix+tempSuffix) {
			if err := os.Remove(filepath.Join(s.dir, f.Name())); err != nil {
				return nil, err
			}
		}
		hex, ok := strings.CutSuffix(f.Name(), segmentSuffix)
		if n, err := strconv.ParseUint(hex, 16, 32); ok && err == nil {
			numbers = append(numbers, uint32(n))
		}
	}
	slices.Sort(numbers)
	return numbers, nil
}

func (s *Store) missing(number uint32) error {
	return &storage.DamageError{File: segmentPath(s.dir, number), Reason: "Raft log segment is missing", Cause: fs.ErrNotExist}
}

// initEmpty initializes a new, empty store.
func (s *Store) initEmpty() error {
	var id [8]byte
	_, _ = crand.Read(id[:]) // never fails
	s.id, s.nextGroup = binary.LittleEndian.Uint64(id[:]), 1
	seg, err := createSegment(s.dir, s.id, 1, min(firstSegmentBytes, s.opts.segmentBytes), s.opts.Fsync)
	if err != nil {
		return err
	}
	s.current, s.segments = seg, []*segment{seg}
	return nil
}

// syncRecovered makes the replayed state durable. After a process crash or a failed
// fsync, the last frame may exist only in the page cache. Syncing again is not enough,
// because the kernel may already consider those pages clean, so the frame is rewritten
// first. Any partly written commit after it is overwritten with zeros.
func (s *Store) syncRecovered() error {
	for _, seg := range s.segments[max(0, len(s.segments)-2):] { // include the previous segment, whose end marker may be the last frame written
		frame := make([]byte, seg.used-seg.lastFrame)
		if _, err := seg.file.ReadAt(frame, seg.lastFrame); err != nil {
			return err
		}
		if _, err := seg.file.WriteAt(frame, seg.lastFrame); err != nil {
			return err
		}
		if seg.torn {
			if err := seg.zeroTail(); err != nil {
				return err
			}
		}
		if err := s.opts.Fsync(seg.file); err != nil {
			return err
		}
	}
	return durable.SyncDir(s.dir)
}

// segment replays the frames of seg, whose contents are image.
func (r *replay) segment(seg *segment, image []byte) error {
	r.sealed = false
	oldest := r.commit == 0
	for !r.sealed {
		at := framePos{r.store.id, seg.number, seg.used}
		f, ok := parseFrame(image, at)
		switch {
		case oldest && seg.number > 1 && !ok && leadingZeros(image[segmentHead:]) == seg.size-segmentHead:
			return r.store.missing(seg.number - 1) // seg is empty, so the previous segment was still in use and should exist
		case !ok && oldest && seg.unused() && seg.number > 1:
			// Older segments are removed only after a later one has a commit, so seg
			// must have had one.
			return seg.damage("corrupt Raft log: this Raft log segment has no valid commit, although older segments were already deleted")
		case !ok && !torn(image, at, r.commit+1):
			return seg.damage("corrupt Raft log: invalid commit at offset %d: the data is truncated or fails its checksum", seg.used)
		case !ok:
			seg.torn = leadingZeros(image[seg.used:]) < seg.size-seg.used
			return nil
		case f.commit != r.commit+1 && !(oldest && seg.unused() && f.commit > 0):
			return seg.damage("corrupt Raft log: commits are out of sequence: commit %d follows commit %d", f.commit, r.commit)
		}
		if err := r.frame(seg, f, oldest); err != nil {
			return seg.damage("commit at offset %d: %v", seg.used, err)
		}
		r.commit = f.commit
		seg.lastFrame, seg.used = seg.used, f.end
	}
	return nil
}

// frame replays the records of f, which starts at offset seg.used.
func (r *replay) frame(seg *segment, f frame, oldest bool) error {
	r.closed = false
	for rest := f.records; len(rest) > 0; {
		at := len(f.records) - len(rest)
		rec, remaining, err := parseRecord(rest)
		if err != nil {
			return err
		}
		if begins := seg.unused() && at == 0; begins != (rec.kind == recordState) {
			return errors.New("corrupt Raft log: missing or misplaced state record: a Raft log segment must have exactly one, at its start")
		}
		switch rec.kind {
		case recordState:
			seg.stateBytes.Store(int64(len(rest) - len(remaining)))
			err = r.state(rec, oldest)
		case recordSeal:
			if r.sealed = true; at != 0 || len(remaining) > 0 || rec.number != seg.number+1 {
				err = fmt.Errorf("corrupt Raft log: invalid end-of-segment record, which names segment %d as the next one", rec.number)
			}
		case recordClose:
			if r.closed = true; at != 0 || len(remaining) > 0 {
				err = errors.New("corrupt Raft log: the record that marks a clean shutdown shares its commit with other records, but is always written alone")
			}
		case recordCreate:
			err = r.create(rec)
		default:
			g := r.groups[rec.number]
			if g == nil {
				return fmt.Errorf("corrupt Raft log: record refers to unknown Raft group number %d", rec.number)
			}
			if rec.kind == recordRemove {
				delete(r.groups, rec.number)
				delete(r.names, g.next.name)
			} else {
				err = g.replay(rec, seg.number, seg.used+frameHeadBytes+int64(at))
			}
		}
		if err != nil {
			return err
		}
		rest = remaining
	}
	return nil
}

// state handles a state record, the checkpoint of all groups that starts each segment.
// The oldest segment's record initializes the groups. Those of later segments must
// match the state replayed so far.
func (r *replay) state(rec record, oldest bool) error {
	if !oldest {
		want := appendRecord(nil, stateRecord(r.next, maps.Values(r.groups)))
		if !bytes.Equal(want, appendRecord(nil, rec)) {
			return errors.New("corrupt Raft log: the checkpoint at the start of this Raft log segment does not match the previous segment")
		}
		return nil
	}
	r.next = rec.number
	maxEntries := r.bytes / (lengthBytes + entryHeadBytes)
	for _, g := range rec.groups {
		n := g.bounds.count()
		if _, twice := r.names[g.name]; twice || g.name == "" || n > maxEntries {
			return fmt.Errorf("corrupt Raft log: invalid state of group %d in the segment's checkpoint: its name is empty or duplicated, or it has too many entries", g.number)
		}
		maxEntries -= n
		r.add(g)
		r.groups[g.number].locations = make(locations, n) // the entries were in deleted segments; later records say where they were moved
	}
	return nil
}

func (r *replay) add(g groupState) {
	r.groups[g.number] = r.store.newGroup(g)
	r.names[g.name] = g.number
}

func (r *replay) create(rec record) error {
	_, known := r.names[rec.name]
	if known || rec.name == "" || rec.number != r.next || len(r.groups) == maxGroups {
		return fmt.Errorf("corrupt Raft log: the record that creates Raft group number %d is invalid", rec.number)
	}
	r.next++
	r.add(groupState{number: rec.number, name: rec.name, stable: map[string][]byte{}})
	return nil
}

// replay applies one of the group's records, which is at the given offset in a segment.
func (g *Group) replay(rec record, segment uint32, offset int64) error {
	bounds := &g.next.bounds
	switch rec.kind {
	case recordSet:
		g.next.stable[rec.key] = rec.value
		if len(g.next.stable) > maxStableKeys {
			return errors.New("corrupt Raft log: a Raft group has too many stable values (keys in its stable store)")
		}
		return nil
	case recordSpan:
		if !rec.bounds.within(*bounds) || rec.bounds != (span{}) && rec.bounds.first != bounds.first && rec.bounds.last != bounds.last {
			return fmt.Errorf("corrupt Raft log: invalid deletion record: the remaining entries %d to %d are not a prefix or suffix of the log's entries %d to %d", rec.bounds.first, rec.bounds.last, bounds.first, bounds.last)
		}
		g.locations, _ = g.locations.trim(*bounds, rec.bounds)
		*bounds = rec.bounds
		return nil
	}
	end := rec.first + uint64(len(rec.values)) - 1
	switch {
	case rec.kind == recordMove && !(span{rec.first, end}).within(*bounds):
		return fmt.Errorf("corrupt Raft log: invalid compaction record: the moved entries %d to %d are outside of the log's entries %d to %d", rec.first, end, bounds.first, bounds.last)
	case rec.kind == recordAppend && bounds.last != 0 && rec.first != bounds.last+1:
		return fmt.Errorf("corrupt data: the Raft log is out of sequence: entry %d does not follow entry %d", rec.first, bounds.last)
	case rec.kind == recordAppend:
		bounds.first, bounds.last = cmp.Or(bounds.first, rec.first), end
		g.locations = slices.Grow(g.locations, len(rec.values))[:bounds.count()]
	}
	var log raft.Log
	for index, p := range rec.entries(segment, offset) {
		if err := decodeEntry(entryID{g.next.number, index}, rec.values[index-rec.first], &log); err != nil {
			return fmt.Errorf("entry %d %w", index, err)
		}
		g.locations[index-bounds.first] = p
	}
	return nil
}

// finish checks that every entry was found, and installs the replayed state in the
// store.
func (r *replay) finish() error {
	s := r.store
	for number, g := range r.groups {
		for i, p := range g.locations {
			if p == (location{}) {
				return &storage.DamageError{File: s.dir, Cause: fs.ErrNotExist, // the entry was in a segment that no longer exists
					Reason: fmt.Sprintf("Raft group %q: log entry %d is missing", g.next.name, g.next.bounds.first+uint64(i))}
			}
			s.segment(p.segment).live.Add(p.bytes())
		}
		g.bounds, g.stable = g.next.bounds, maps.Clone(g.next.stable)
		s.byName[g.next.name], s.byNumber[number] = g, g
	}
	if r.next == 0 { // nothing was ever committed
		r.next = 1
	}
	s.nextGroup, s.commit, s.closed = r.next, r.commit, r.closed
	s.current = s.segments[len(s.segments)-1]
	return nil
}
