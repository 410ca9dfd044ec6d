package logstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// moveBytes is how much live data the cleaner copies per commit. The other changes in
// that commit wait for it to be written.
const moveBytes = 256 << 10

// A newSegment is the result of preallocating a segment.
type newSegment struct {
	segment *segment
	err     error
}

// preallocate creates the next segment whenever the writer asks for it, until the store
// stops. On a full disk, it keeps retrying.
func (s *Store) preallocate() {
	for {
		select {
		case <-s.stopped:
			return
		case <-s.wantSegment:
		}
		s.mu.RLock()
		current := s.segments[len(s.segments)-1]
		s.mu.RUnlock()
		for full := true; full; {
			seg, err := createSegment(s.dir, s.id, current.number+1, min(segmentGrowth*current.size, s.opts.segmentBytes), s.opts.Fsync)
			full = errors.Is(err, storage.ErrFull)
			if s.diskFull.Store(full); !full {
				// This send never blocks, because the writer receives each segment
				// before it requests another.
				s.segmentReady <- newSegment{seg, err}
			} else if !s.waitAfterFull(err) {
				return
			}
		}
	}
}

// wakeCleaner wakes the cleaner if a segment can be removed.
func (s *Store) wakeCleaner() {
	if s.removable() != nil {
		wait.Notify(s.wantClean)
	}
}

// removable returns the oldest segment if that segment should be removed, and otherwise
// nil. It should be removed in any of these cases:
//
//   - Purge has been called since it was written.
//   - It has no live entries.
//   - The segments before the current one are together larger than twice their live
//     data, and larger than two segments of the default size.
func (s *Store) removable() *segment {
	s.mu.RLock()
	defer s.mu.RUnlock()
	last := len(s.segments) - 1
	if last < 1 || s.segments[last].stateBytes.Load() == 0 {
		return nil
	}
	var size, live int64
	for _, seg := range s.segments[:last] {
		size += seg.size
		live += seg.live.Load() + seg.stateBytes.Load()
	}
	sparse := size > max(2*s.opts.segmentBytes, 2*live)
	if oldest := s.segments[0]; sparse || oldest.live.Load() == 0 || oldest.number < s.purgeBelow.Load() {
		return oldest
	}
	return nil
}

// clean is the cleaner goroutine. It removes old segments until the store stops.
func (s *Store) clean() {
	for {
		select {
		case <-s.stopped:
			return
		case <-s.wantClean:
		}
		for seg := s.removable(); seg != nil; seg = s.removable() {
			err := s.remove(seg)
			if errors.Is(err, storage.ErrFull) { // no space to copy the live entries; retry later
				if !s.waitAfterFull(nil) {
					return
				}
				continue
			}
			if err != nil {
				s.shutdown(func() error { return fmt.Errorf("%w: remove an old Raft log segment: %w", storage.ErrFailed, err) })
				return
			}
		}
	}
}

// remove copies the entries that are still in use out of seg, and deletes it. seg must
// be the oldest segment. Its other records are no longer needed, because the next
// segment starts with a checkpoint of all groups.
func (s *Store) remove(seg *segment) error {
	if seg.live.Load() > 0 {
		if err := s.evacuate(seg); err != nil {
			return err
		}
	}
	s.mu.Lock() // waits for readers of seg
	s.segments = s.segments[1:]
	s.removing.Store(true)
	err := seg.file.Close()
	s.mu.Unlock()
	if err != nil {
		return err
	}
	failpoint.Hit("raftlog.clean.before-remove")
	if err := os.Remove(seg.path); err != nil {
		return err
	}
	failpoint.Hit("raftlog.clean.after-remove")
	err = durable.SyncDir(s.dir) // sync before removing the next segment, so that a crash leaves no gap
	s.removing.Store(err != nil)
	return err
}

// evacuate copies the live entries of seg to the end of the journal.
func (s *Store) evacuate(seg *segment) error {
	image, err := seg.read(nil, seg.used)
	if err != nil {
		return err
	}
	m := &moveChange{}
	move := func() error {
		r := &request{change: m, done: make(chan struct{})}
		select {
		case <-s.writeToken:
			s.commitQueued(r)
		case <-s.stopped:
			return s.stopError()
		}
		m = &moveChange{}
		return cmp.Or(s.stopError(), r.err)
	}
	for at := int64(segmentHead); at < seg.used; {
		f, ok := parseFrame(image, framePos{s.id, seg.number, at})
		if !ok {
			return seg.damage("corrupt Raft log: invalid commit at offset %d: the data is truncated or fails its checksum", at)
		}
		for rest := f.records; len(rest) > 0; {
			offset := at + frameHeadBytes + int64(len(f.records)-len(rest))
			var r record
			if r, rest, err = parseRecord(rest); err != nil {
				return seg.damage("commit at offset %d: %v", at, err)
			}
			s.mu.RLock()
			g := s.byNumber[r.number]
			s.mu.RUnlock()
			if g == nil {
				continue
			}
			for index, p := range r.entries(seg.number, offset) {
				if !g.isAt(index, p) {
					continue
				}
				m.add(movedEntry{group: g, index: index, value: image[p.offset : p.offset+p.length], from: p})
				if m.bytes >= moveBytes {
					if err := move(); err != nil {
						return err
					}
				}
			}
		}
		at = f.end
	}
	// Commit even if m is empty. A concurrent commit may have deleted entries without
	// updating seg.live yet, and this commit waits for it to finish.
	if err := move(); err != nil {
		return err
	}
	if left := seg.live.Load(); left != 0 {
		panic(fmt.Sprintf("logstore: internal error: bug in Raft log compaction: %d bytes of live entries were left behind when copying the entries out of segment %d", left, seg.number))
	}
	return nil
}
