package logstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/storage"
)

// ErrRemoved means that the group was removed. Recreating the name yields a new Group,
// and the old one keeps failing.
var ErrRemoved = errors.New("group was removed")

const maxGroups = 4096

// Options configures a Store. The zero value is usable.
type Options struct {
	// CacheEntries and CacheBytes limit how much of the tail of each group's log is
	// cached in memory. Followers that lag further are served from disk. The defaults
	// are 512 entries and 1 MiB.
	CacheEntries, CacheBytes int
	// Fsync flushes a segment file to disk. Default: the operating system's
	// fdatasync or fsync.
	Fsync func(*os.File) error

	segmentBytes int64                        // segment size; tests lower it
	commit       func(put func() error) error // test hook that wraps each commit; put writes and syncs
}

func (o *Options) orDefaults() Options {
	var got Options
	if o != nil {
		got = *o
	}
	got.CacheEntries = cmp.Or(got.CacheEntries, 512)
	got.CacheBytes = cmp.Or(got.CacheBytes, 1<<20)
	got.segmentBytes = cmp.Or(got.segmentBytes, defaultSegmentBytes)
	if got.commit == nil {
		got.commit = func(put func() error) error { return put() }
	}
	if got.Fsync == nil {
		got.Fsync = durable.SyncData
	}
	return got
}

// Stats holds a store's counters since it was opened, and its current size.
type Stats struct {
	Commits    uint64 // number of commits, each with one fsync
	MovedBytes uint64 // bytes of live entries copied out of old segments
	FileBytes  int64  // current size of all segments, except the preallocated one
}

// A Store holds the logs and stable values of all groups on a node in one journal. It
// is safe for concurrent use.
type Store struct {
	dir  string
	opts Options
	lock *os.File // the open directory, which carries the file lock
	id   uint64   // random store ID, recorded in every segment

	queue      chan *request
	writeToken chan struct{} // holds a token while no goroutine commits; taking it makes a caller the writer
	stopped    chan struct{} // closed when no more commits will be made
	once       sync.Once     // makes Close idempotent
	err        error         // the result of Close
	commits    atomic.Uint64
	moved      atomic.Uint64
	stopErr    atomic.Pointer[error] // why the store has stopped; nil while it runs

	wantSegment  chan struct{}   // asks the preallocator for the next segment
	segmentReady chan newSegment // delivers the preallocator's result
	segmentErr   chan error      // delivers the preallocator's error while the disk is full
	diskFull     atomic.Bool     // the preallocator has no space for the next segment
	nearlyFull   atomic.Bool     // the current segment is more than three quarters full
	wantClean    chan struct{}   // wakes the cleaner
	purgeBelow   atomic.Uint32   // the cleaner removes all segments with a lower number; see Purge
	removing     atomic.Bool     // the cleaner has yet to delete the file of a segment that it has closed
	background   sync.WaitGroup

	// The following fields are owned by the writer, the goroutine that holds
	// writeToken.
	byName    map[string]*Group
	nextGroup uint32 // next unused group number
	current   *segment
	spare     *segment // the next segment, once it was received from the preallocator
	requested bool     // the next segment was requested and is not in use yet
	commit    uint64   // number of the last commit
	contended bool     // the last commit had several requests, or more arrived during it
	closed    bool     // the last frame written marks a clean shutdown
	buf       []byte   // reusable buffer for the next frame

	mu       sync.RWMutex      // protects the fields below
	segments []*segment        // consecutive, oldest first; the last one is current
	byNumber map[uint32]*Group // committed groups, by number
}

// Open opens the store in dir, creating it if necessary; the parent directory must
// exist. It reads and verifies the whole journal. A directory without any segments
// opens as an empty store; see Exists.
//
// The error matches storage.ErrLocked if another process has the store open,
// storage.ErrDamaged if verification fails, and storage.ErrFormat if a newer version
// wrote the store. For a missing segment, it matches both storage.ErrDamaged and
// fs.ErrNotExist. A replica whose files were lost or damaged must not keep its old
// identity, because it may have voted.
func Open(dir string, o *Options) (*Store, error) {
	s := &Store{
		dir:          dir,
		opts:         o.orDefaults(),
		queue:        make(chan *request, queueSize),
		writeToken:   make(chan struct{}, 1),
		stopped:      make(chan struct{}),
		wantSegment:  make(chan struct{}, 1),
		segmentReady: make(chan newSegment, 1),
		segmentErr:   make(chan error),
		wantClean:    make(chan struct{}, 1),
		byName:       make(map[string]*Group),
		byNumber:     make(map[uint32]*Group),
	}
	if err := s.lockDir(); err != nil {
		return nil, fmt.Errorf("log store: %w", err)
	}
	if err := s.recover(); err != nil {
		return nil, errors.Join(fmt.Errorf("log store: %w", err), s.closeFiles())
	}
	s.writeToken <- struct{}{}
	s.wakeCleaner()
	s.background.Go(s.preallocate)
	s.background.Go(s.clean)
	return s, nil
}

// lockDir creates the store's directory if necessary, and locks it. The operating
// system releases the lock when the process exits, even after a crash.
func (s *Store) lockDir() error {
	err := os.Mkdir(s.dir, 0o700)
	if err == nil {
		err = durable.SyncDir(filepath.Dir(s.dir))
	} else if errors.Is(err, os.ErrExist) {
		err = nil
	}
	if err != nil {
		return err
	}
	d, err := os.Open(s.dir)
	if err != nil {
		return err
	}
	if err := storage.Lock(d, s.dir); err != nil {
		return errors.Join(err, d.Close())
	}
	s.lock = d
	return nil
}

func (s *Store) newGroup(g groupState) *Group {
	return &Group{
		store: s, next: g, bounds: g.bounds, stable: g.stable,
		cache: tailCache{maxEntries: s.opts.CacheEntries, maxBytes: s.opts.CacheBytes},
	}
}

// Group returns the named group, and creates it durably if it does not exist. It
// returns the same *Group until that is removed. A name must have 1 to 255 bytes, and a
// store holds at most 4,096 groups; otherwise the error matches storage.ErrInvalid.
func (s *Store) Group(name string) (*Group, error) {
	if name == "" || len(name) > maxNameBytes {
		return nil, fmt.Errorf("%w: Raft group name must have 1 to 255 bytes, not %d", storage.ErrInvalid, len(name))
	}
	c := &createChange{name: name}
	if err := s.submit(c); err != nil {
		return nil, err
	}
	return c.group, nil
}

// Remove deletes the named group and all its data, if it exists.
func (s *Store) Remove(name string) error { return s.submit(&removeChange{name: name}) }

// Stats returns the store's statistics.
func (s *Store) Stats() Stats {
	st := Stats{Commits: s.commits.Load(), MovedBytes: s.moved.Load()}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, seg := range s.segments {
		st.FileBytes += seg.size
	}
	return st
}

// Close waits for the commit in progress and closes the files. Writes that are still
// queued fail with storage.ErrClosed and are not stored. Close may be called more than
// once.
func (s *Store) Close() error {
	s.once.Do(func() {
		s.shutdown(func() error {
			if s.err = s.writeCloseRecord(); s.err != nil {
				return s.err
			}
			return storage.ErrClosed
		})
		s.background.Wait()
		s.err = errors.Join(s.err, s.closeFiles())
	})
	return s.err
}

// closeFiles closes all open files. The writer and the background goroutines must have
// stopped; readers may still be running.
func (s *Store) closeFiles() error {
	var errs []error
	select {
	case m := <-s.segmentReady:
		if m.segment != nil {
			errs = append(errs, m.segment.file.Close())
		}
	default:
	}
	if s.spare != nil {
		errs = append(errs, s.spare.file.Close())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seg := range s.segments {
		errs = append(errs, seg.file.Close())
	}
	s.segments = nil
	return errors.Join(append(errs, s.lock.Close())...)
}

// stop makes all further calls fail with err. Only the first error is kept.
func (s *Store) stop(err error) { s.stopErr.CompareAndSwap(nil, &err) }

// stopError returns the reason why the store has stopped, or nil if it is running.
func (s *Store) stopError() error {
	if p := s.stopErr.Load(); p != nil {
		return *p
	}
	return nil
}

// segment returns the segment with the given number, or nil. The caller must hold s.mu.
func (s *Store) segment(number uint32) *segment {
	if len(s.segments) == 0 {
		return nil
	}
	i := uint64(number) - uint64(s.segments[0].number)
	if i >= uint64(len(s.segments)) {
		return nil
	}
	return s.segments[i]
}

// release subtracts deleted or moved entries from their segments' live bytes.
func (s *Store) release(ps locations) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for len(ps) > 0 {
		number, bytes := ps[0].segment, int64(0)
		for len(ps) > 0 && ps[0].segment == number {
			bytes += ps[0].bytes()
			ps = ps[1:]
		}
		s.segment(number).live.Add(-bytes)
	}
}
