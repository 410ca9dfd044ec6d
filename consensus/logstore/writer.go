package logstore

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"runtime"
	"slices"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

const (
	// queueSize is the number of requests that can queue for a commit. Further callers
	// block until there is space.
	queueSize = 1024
	// Limits for one commit. The last change may take it beyond maxBatchBytes.
	maxBatchChanges = 1024
	maxBatchBytes   = 4 << 20

	// maxYields is how many times in a row the writer yields the CPU without receiving
	// a request before it starts a commit. It only yields under contention, and on an
	// otherwise idle machine that takes microseconds.
	maxYields = 3
)

// A request is a change that waits to be committed. err is valid once done is closed.
type request struct {
	change change
	err    error
	done   chan struct{}
}

// submit commits c, and returns when c is on disk or has failed. There is no dedicated
// writer goroutine: the caller that obtains the write token commits the requests of all
// waiting callers. An uncontended caller thus waits only for the disk, and not for a
// goroutine switch.
func (s *Store) submit(c change) error {
	r := &request{change: c, done: make(chan struct{})}
	select {
	case <-s.stopped:
		return s.stopError()
	default:
	}
	select {
	case s.queue <- r:
	case <-s.stopped:
		return s.stopError()
	}
	for {
		select {
		case <-r.done:
			return r.err
		case <-s.writeToken:
			s.commitQueued()
		case <-s.stopped:
			select {
			case <-r.done: // completed just before the store stopped
				return r.err
			default:
				return s.stopError()
			}
		}
	}
}

// commitQueued commits the requests that are passed as arguments, followed by the
// queued requests. The caller must hold the write token, which commitQueued releases.
// If the commit fails, commitQueued keeps the token and closes s.stopped, which wakes
// the waiting callers.
func (s *Store) commitQueued(front ...*request) {
	// This initial error is used only if the commit panics, in case the caller recovers
	// from the panic.
	err := fmt.Errorf("%w: internal error (a bug): panic during a commit to the Raft log", storage.ErrFailed)
	defer func() {
		if err == nil {
			s.writeToken <- struct{}{} // never blocks: there is only one token
			return
		}
		s.stop(err)
		close(s.stopped)
	}()
	batch := s.gather(front)
	if len(batch) == 0 { // an earlier writer has committed all requests
		err = nil
		return
	}
	failed := s.commitBatch(batch)
	if failed != nil {
		failed = fmt.Errorf("%w: %w", storage.ErrFailed, failed)
		s.stop(failed) // stop before any caller sees the result
	}
	for _, r := range batch {
		if r.err == nil {
			r.err = failed
		}
		close(r.done)
	}
	if err = failed; err == nil {
		s.contended = len(batch) > 1 || len(s.queue) > 0
		s.wakeCleaner()
	}
}

// shutdown stops the store. It waits for the commit in progress and blocks all further
// commits. It then calls the function last, whose error all later operations return. If
// the store has already stopped, last is not called.
func (s *Store) shutdown(last func() error) {
	select {
	case <-s.writeToken:
		s.stop(last())
		close(s.stopped)
	case <-s.stopped:
	}
}

// gather appends the queued requests to batch.
//
// Under contention, it also yields the CPU, so that callers whose commit has just
// finished can join this batch. Otherwise the callers would split into two halves that
// take turns, each waiting for the other half's commit. Without contention it does not
// yield, because on a busy machine a yield takes as long as a disk write.
func (s *Store) gather(batch []*request) []*request {
	var bytes int64
	for quiet := 0; len(batch) < maxBatchChanges && bytes < maxBatchBytes; {
		select {
		case r := <-s.queue:
			batch = append(batch, r)
			bytes += r.change.size()
			quiet = 0
		default:
			if quiet == maxYields || !s.contended {
				return batch
			}
			quiet++
			runtime.Gosched()
		}
	}
	return batch
}

// commitBatch writes batch as one frame, leaving out the requests that are rejected. If
// it returns an error, the outcome of the other requests is unknown and the in-memory
// state is ahead of the file, so the store must stop.
func (s *Store) commitBatch(batch []*request) error {
	defer func() { s.nearlyFull.Store(s.current.used > s.current.size/4*3) }()
	batch, state, err := s.admit(batch)
	if err != nil || len(batch) == 0 {
		return err
	}
	next := s.nextGroup
	t := &transaction{store: s, segment: s.current.number, offset: s.current.used}
	t.frame = append(append(s.buf[:0], make([]byte, frameHeadBytes)...), state...)
	before := len(t.frame)
	for _, r := range batch {
		r.err = r.change.apply(t)
	}
	if len(t.frame) > before {
		err := s.writeFrame(t.frame)
		if errors.Is(err, storage.ErrFull) {
			s.revert(next)
			reject(batch, err)
			return nil
		}
		if err != nil {
			return fmt.Errorf("commit to the Raft log: %w", err)
		}
		if len(state) > 0 {
			s.current.stateBytes.Store(int64(len(state)))
		}
		s.closed = false
		s.commits.Add(1)
		if s.current.used > s.current.size/2 {
			s.requestSegment()
		}
	}
	for _, r := range batch {
		if r.err == nil {
			r.change.publish(t)
		}
	}
	if s.buf = t.frame; cap(s.buf) > 2*maxBatchBytes {
		s.buf = nil
	}
	return nil
}

// writeFrame completes the frame b, which starts with space for the header, appends it
// to the current segment and syncs it. After storage.ErrFull, nothing of the frame
// remains on disk.
func (s *Store) writeFrame(b []byte) error {
	seg := s.current
	s.commit++
	b = finishFrame(b, framePos{s.id, seg.number, seg.used}, s.commit)
	err := s.opts.commit(func() error {
		if err := failpoint.Err("raftlog.commit.before-write"); err != nil {
			return err
		}
		if _, err := seg.file.WriteAt(b, seg.used); err != nil {
			return err
		}
		if err := failpoint.Err("raftlog.commit.before-sync"); err != nil {
			return err
		}
		err := s.opts.Fsync(seg.file)
		failpoint.Hit("raftlog.commit.after-sync")
		return err
	})
	if err = wrapIfFull(err); errors.Is(err, storage.ErrFull) { // on some file systems, overwriting preallocated space needs new blocks
		s.commit--
		clear(b)
		if _, undoErr := seg.file.WriteAt(b, seg.used); undoErr != nil {
			return fmt.Errorf("roll back a Raft log write that failed on a full disk: %v", undoErr)
		}
		if undoErr := s.opts.Fsync(seg.file); undoErr != nil {
			return fmt.Errorf("roll back a Raft log write that failed on a full disk: %v", undoErr)
		}
	}
	if err != nil {
		return err
	}
	seg.used += int64(len(b))
	return nil
}

// requestSegment asks the preallocator for the next segment, unless that was already
// done.
func (s *Store) requestSegment() {
	if !s.requested {
		s.requested = true
		s.wantSegment <- struct{}{} // never blocks: the channel is empty while nothing is requested
	}
}

// ensureSpace makes sure that the current segment has space for a frame of n bytes,
// switching to the next segment if necessary. The argument reserve is the number of
// bytes that must remain free after the frame, unless the next segment already exists.
//
// If the frame will be the first in its segment, ensureSpace returns the state record
// that the frame must start with. The store remains usable after storage.ErrFull.
func (s *Store) ensureSpace(n, reserve int64) (state []byte, err error) {
	if !s.current.unused() {
		if s.current.fits(n + reserve) {
			return nil, nil
		}
		if err := s.awaitNext(); err != nil {
			return nil, fmt.Errorf("create segment file for the Raft log: %w", err)
		}
		if s.current.fits(n) {
			return nil, nil
		}
		if err := s.seal(); err != nil {
			return nil, err
		}
	}
	state = appendRecord(nil, stateRecord(s.nextGroup, maps.Values(s.byName)))
	if n += int64(len(state)); !s.current.fits(n + reserve) {
		if err := s.enlargeCurrent(segmentHead + align(n+reserve, frameAlign) + sealBytes); err != nil {
			return nil, fmt.Errorf("create a larger Raft log segment for a large write: %w", err)
		}
	}
	return state, nil
}

// enlargeCurrent replaces the current segment, which must be unused, with one of the given size.
func (s *Store) enlargeCurrent(size int64) error {
	number := s.current.number
	if err := s.current.file.Close(); err != nil { // Windows cannot replace an open file
		return err
	}
	seg, err := createSegment(s.dir, s.id, number, size, s.opts.Fsync)
	if err != nil {
		var openErr error
		if seg, _, openErr = openSegment(s.dir, number); openErr != nil {
			return openErr
		}
	}
	s.setCurrent(seg)
	return err
}

// seal ends the current segment, and switches to s.spare.
func (s *Store) seal() error {
	if err := s.writeFrame(appendRecord(make([]byte, frameHeadBytes), record{kind: recordSeal, number: s.spare.number})); err != nil {
		return fmt.Errorf("write the end marker of a Raft log segment: %w", err)
	}
	failpoint.Hit("raftlog.segment.after-seal")
	s.setCurrent(s.spare)
	s.spare, s.requested = nil, false
	return nil
}

// setCurrent makes seg the current segment. seg either follows the last segment, or
// replaces an unused segment with the same number.
func (s *Store) setCurrent(seg *segment) {
	s.current = seg
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.segments) - 1; s.segments[last].number == seg.number {
		s.segments[last] = seg
	} else {
		s.segments = append(s.segments, seg)
	}
}

// stateRecord returns the state record for the given groups and next unused group
// number.
func stateRecord(next uint32, groups iter.Seq[*Group]) record {
	r := record{kind: recordState, number: next}
	for g := range groups {
		r.groups = append(r.groups, g.next)
	}
	slices.SortFunc(r.groups, func(a, b groupState) int { return cmp.Compare(a.number, b.number) })
	return r
}

// writeCloseRecord appends a record that marks a clean shutdown. At startup, an invalid
// last frame may be mistaken for an interrupted write and discarded. The extra record
// ensures that the last frame holds no data, so damage to any data is reported.
func (s *Store) writeCloseRecord() error {
	if s.closed || s.current.unused() {
		return nil
	}
	err := s.writeFrame(appendRecord(make([]byte, frameHeadBytes), record{kind: recordClose}))
	if err != nil && !errors.Is(err, storage.ErrFull) { // without the record, the next Open recovers as after a crash
		return fmt.Errorf("%w: record the clean shutdown in the Raft log: %w", storage.ErrFailed, err)
	}
	return nil
}
