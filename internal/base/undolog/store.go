// Package undolog keeps the history of a node's replicas on disk.
//
// A [Log] lists, for each change of a replica, the cells that were removed and the IDs of those
// that were added. A dot is never reused, so
//
//	cells at time T = (live cells ∪ cells removed since T) − cells added since T
//
// That is exact if the log has every change since T. A log that has missed changes records a
// [Gap] and continues, and the changes on both sides of the gap can still be undone.
//
// A log is a directory of append-only segments (segment.go). A [Store] writes them in the
// background, and evicts the oldest segments of all logs to stay within its budget (evict.go).
// docs/design/history.md has the design.
package undolog

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	maxQueued = 64 << 20 // limits the memory of the records that wait for the disk
	// maxStranded is how much of that a log may take while its files cannot be opened.
	maxStranded = maxQueued / 16

	// flushDelay is how long a record waits for others, unless a commit is due.
	flushDelay = 50 * time.Millisecond
	// stallTimeout is how long Store.Barrier holds a commit that no write waits for. A busy node must
	// not reach it, or its history would have a gap after exactly the crash that follows a large mistake.
	stallTimeout = time.Second
	// gracePeriod is how long it holds any other commit. It allows for scheduling delays on a busy machine.
	gracePeriod = 50 * time.Millisecond
	// syncDelay is how long a record waits for its fsync. A power cut loses that much history.
	// A shorter time would write a whole disk block for each change of a quiet keyspace, so
	// busySyncDelay applies only once there are busyBytes.
	syncDelay     = 5 * time.Second
	busySyncDelay = 250 * time.Millisecond
	busyBytes     = 32 << 10
	trimInterval  = time.Minute
	warnInterval  = 10 * time.Second
)

// ErrErased means that a log, or a value in it, was erased while the log was read.
var ErrErased = errors.New("the history has just been erased")

// Options configure a [Store]. All fields are required.
type Options struct {
	Dir    string // created on demand
	Now    func() time.Time
	Space  func() (free, size int64) // of the disk; zeros if unknown
	NoSync bool                      // skip fsync, for tests
	Logger *slog.Logger
	// AbsentSince, if not nil, returns when a node became unreachable, if it still is or has only just
	// returned. Otherwise it returns the zero time. It must not block.
	AbsentSince func(node string) time.Time
}

// A Store holds the logs of a node. It is safe for concurrent use.
type Store struct {
	opts Options
	// These channels are notified when records are queued, when they must be written at once,
	// when a file needs an fsync, and when there may be segments to delete.
	dirty, urgent, unsynced, full chan struct{}

	queued        atomic.Int64 // the memory of the queued records
	unsyncedBytes atomic.Int64
	unflushed     atomic.Int64 // the logs that are scheduled or being flushed
	segmentBytes  atomic.Int64 // the size at which segments are sealed
	warned        atomic.Int64 // the time of the last warning, in Unix milliseconds
	buffers       sync.Pool    // of *[]byte
	scans         scans

	trimMu iomutex.Mutex // serializes trim, and protects clock; acquired before Log.fileMu
	clock  steadyClock

	mu        sync.Mutex // protects the fields below; acquired last
	logs      map[string]*Log
	doomed    map[string]*Log // the deleted logs whose files may still exist
	scheduled []*Log
	flushed   chan struct{} // closed after the scheduled logs are flushed; nil if nobody waits
	// behindSince is when a Barrier began to wait for a flush that has yet to end, or zero.
	behindSince time.Time
}

// NewStore returns a store with the logs that are in its directory.
func NewStore(o Options) *Store {
	signal := func() chan struct{} { return make(chan struct{}, 1) }
	s := &Store{opts: o, dirty: signal(), urgent: signal(), unsynced: signal(), full: signal(), logs: make(map[string]*Log), doomed: make(map[string]*Log)}
	s.buffers.New = func() any { return new([]byte) }
	s.scans.slots = make(chan struct{}, maxActiveScans)
	s.segmentBytes.Store(min(max(s.Budget()/64, frameBytes), maxSegmentBytes))
	entries, _ := os.ReadDir(o.Dir) // a log that is missed here is still found by its name
	for _, e := range entries {
		if name, old := strings.CutSuffix(e.Name(), format1Suffix); old || e.IsDir() {
			s.Open(name)
		} else if strings.HasPrefix(e.Name(), spillPrefix) {
			os.Remove(s.path(e.Name()))
		}
		if info, err := e.Info(); err == nil {
			s.clock.trustedMs = max(s.clock.trustedMs, info.ModTime().UnixMilli())
		}
	}
	return s
}

// Open returns the named log, which is new if the store has none of that name. It does no I/O, and
// returns nil while the files of a deleted log with that name remain.
func (s *Store) Open(name string) *Log {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.logs[name] == nil && s.doomed[name] == nil {
		s.logs[name] = &Log{store: s, name: name}
	}
	return s.logs[name]
}

// Log returns the named log, or nil.
func (s *Store) Log(name string) *Log {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logs[name]
}

// Logs returns all logs, in no particular order.
func (s *Store) Logs() []*Log {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.logs))
}

// Delete removes l from its store, and has its files deleted in the background.
func (l *Log) Delete() {
	s := l.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if !l.deleted.Swap(true) {
		delete(s.logs, l.name)
		s.doomed[l.name] = l
		wait.Notify(s.full)
	}
}

func (s *Store) schedule(l *Log) {
	s.unflushed.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduled = append(s.scheduled, l)
	wait.Notify(s.dirty)
}

func (s *Store) reserve(bytes int64) {
	if s.queued.Add(bytes) > maxQueued/16 {
		wait.Notify(s.urgent)
	}
}

// written notes that a file needs an fsync, and has grown by the given size.
func (s *Store) written(bytes int64) {
	if total := s.unsyncedBytes.Add(bytes); bytes == 0 || total >= busyBytes && total-bytes < busyBytes {
		wait.Notify(s.unsynced)
	}
}

func (s *Store) grown() { wait.Notify(s.full) }

// warn logs a warning, unless it has just logged one: a failing disk affects every log and flush.
func (s *Store) warn(msg string, args ...any) {
	now := time.Now().UnixMilli()
	if last := s.warned.Load(); now-last >= warnInterval.Milliseconds() && s.warned.CompareAndSwap(last, now) {
		s.opts.Logger.Warn(msg, args...)
	}
}

// Barrier hands the queued records to the operating system, without an fsync. If it is called before
// the replicas' changes are committed, a crash of the process leaves no gap.
//
// It gives up after stallTimeout, or after gracePeriod once needed reports that a write waits for the
// commit. Successive calls share these limits until a flush ends, so a stall costs them only once.
func (s *Store) Barrier(needed func() bool) {
	if s.unflushed.Load() == 0 {
		return
	}
	s.mu.Lock()
	if s.flushed == nil {
		s.flushed = make(chan struct{})
	}
	if s.behindSince.IsZero() {
		s.behindSince = time.Now()
	}
	flushed, since := s.flushed, s.behindSince
	s.mu.Unlock()
	wait.Notify(s.urgent)
	for waited := time.Since(since); waited < gracePeriod || waited < stallTimeout && !needed(); waited = time.Since(since) {
		select {
		case <-flushed:
			return
		case <-time.After(gracePeriod - waited%gracePeriod):
		}
	}
}

// Run writes, syncs and trims the logs until ctx is done. Call Close after the replicas have
// stopped changing.
func (s *Store) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.maintain(ctx) })
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-s.urgent:
		case <-s.dirty:
			select {
			case <-ctx.Done():
			case <-s.urgent:
			case <-time.After(flushDelay):
			}
		}
		s.flush()
	}
	s.flush() // releases a Barrier that has just begun
}

func (s *Store) flush() {
	s.mu.Lock()
	logs, flushed := s.scheduled, s.flushed
	s.scheduled, s.flushed = nil, nil
	s.mu.Unlock()
	for _, l := range logs {
		l.Flush()
	}
	if s.unflushed.Add(-int64(len(logs))); flushed != nil {
		s.mu.Lock()
		s.behindSince = time.Time{}
		s.mu.Unlock()
		close(flushed)
	}
}

// maintain does the slow work, which must not hold up flushes.
func (s *Store) maintain(ctx context.Context) {
	ticker := time.NewTicker(trimInterval)
	defer ticker.Stop()
	for _, l := range s.Logs() {
		l.Reach() // loads those that no replica attaches, for RecentReach
	}
	var syncDue <-chan time.Time
	busy := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.unsynced:
			if s.unsyncedBytes.Load() >= busyBytes && !busy {
				syncDue, busy = time.After(busySyncDelay), true
			} else if syncDue == nil {
				syncDue = time.After(syncDelay)
			}
		case <-syncDue:
			syncDue, busy = nil, false
			s.sync()
		case <-s.full:
			s.trim(false)
		case <-ticker.C:
			s.trim(true)
		}
	}
}

func (s *Store) sync() {
	s.unsyncedBytes.Store(0)
	for _, l := range s.Logs() {
		if err := l.sync(); err != nil {
			s.warn("cannot sync the history of a keyspace to disk", "history", l.name, "err", err)
		}
	}
}

func (s *Store) syncFile(path string) error {
	if s.opts.NoSync {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(durable.SyncFile(f), f.Close())
}

// Purge deletes the files of deleted logs now.
func (s *Store) Purge() error {
	s.trimMu.Lock()
	defer s.trimMu.Unlock()
	return s.deleteDoomed()
}

// Close makes all records durable, and releases the temporary files of readers.
func (s *Store) Close() {
	s.flush()
	s.trim(false)
	s.sync()
	s.scans.drop(func(*scan) bool { return true })
}
