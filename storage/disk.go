package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// disk is the on-disk Store: a write-ahead log in front of a bbolt file.
type disk struct {
	dir   string
	opts  Options
	log   *slog.Logger
	lock  *os.File
	space func(dir string) (free, size int64) // durable.Space, except in tests

	kick   chan struct{}     // capacity 1; requests a checkpoint
	purges chan chan<- error // requests a purge, and carries the channel for its result
	cancel context.CancelFunc
	done   sync.WaitGroup // waits for checkpointLoop

	// fileMu is held by a checkpoint, a compaction or Load for as long as it uses the
	// bbolt file. It is acquired first, and protects the next two fields.
	fileMu       iomutex.Mutex
	pages        pageUsage // as of the latest checkpoint
	compactAfter time.Time // earliest time at which a failed compaction is retried

	// swapMu is held while a compaction replaces the bbolt file, and while raiseFormat
	// writes to it. It is acquired before mu.
	swapMu iomutex.Mutex

	// syncMu is held during each fsync of the log, and while its last segment is replaced or
	// closed. It is acquired before mu.
	syncMu iomutex.Mutex

	mu           iomutex.Mutex // protects the fields below
	db           *bolt.DB      // nil before the first Load; fileMu or swapMu also suffices for reading it after that
	wal          *wal          // nil before the first Load
	savedEnd     logEnd        // the content of its file
	dirty        *dirtySet
	cells        cellCount
	spaceChanged chan struct{} // closed and replaced to wake the commits that wait in waitForSpace
	full         bool          // the latest checkpoint failed because the disk is full
	failed       error
	// stuckTx is set if damage to both meta pages left a bbolt transaction open.
	// Closing db would then block forever, so its file stays open until the process
	// exits.
	stuckTx    bool
	annotated  bool // the bbolt file is known to have annotatedFormat
	closed     bool
	dataSize   int64
	lastCommit time.Time // time of the last commit

	statsMu sync.Mutex // protects stats; never held during I/O, so that Stats works while the disk hangs
	stats   Stats
}

const (
	defaultCheckpointBytes = 64 << 20
	defaultCheckpointIdle  = 10 * time.Second

	defaultMaxLogBytes = 1 << 30
)

// Open creates dir if needed and locks it. The files are not read until Load. The error
// matches ErrLocked if another process holds the lock.
func Open(dir string, o *Options) (Store, error) {
	s := &disk{dir: dir, space: durable.Space, kick: make(chan struct{}, 1), purges: make(chan chan<- error), spaceChanged: make(chan struct{})}
	if o != nil {
		s.opts = *o
	}
	if s.opts.CheckpointBytes <= 0 {
		s.opts.CheckpointBytes = defaultCheckpointBytes
	}
	if s.opts.MaxLogBytes <= 0 {
		s.opts.MaxLogBytes = defaultMaxLogBytes
	}
	if s.opts.CheckpointIdle == 0 {
		s.opts.CheckpointIdle = defaultCheckpointIdle
	}
	if s.opts.Files == nil {
		s.opts.Files = osFiles{}
	}
	s.log = s.opts.Logger
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if err := makeDir(dir, s.opts.Files); err != nil {
		return nil, err
	}
	var err error
	if s.lock, err = lockDir(dir); err != nil {
		return nil, err
	}
	return s, nil
}

// makeDir creates dir and any missing parents. It syncs each new directory entry before
// continuing; otherwise a power loss could remove a whole store whose commits were
// acknowledged.
func makeDir(dir string, files Files) error {
	var missing []string // deepest first
	for d := filepath.Clean(dir); ; d = filepath.Dir(d) {
		if _, err := os.Stat(d); err == nil || !errors.Is(err, os.ErrNotExist) || d == filepath.Dir(d) {
			break // Mkdir will report any other problem
		}
		missing = append(missing, d)
	}
	for _, d := range slices.Backward(missing) {
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if err := files.SyncDir(filepath.Dir(d)); err != nil {
			return err
		}
	}
	return os.MkdirAll(dir, 0o700) // fails if dir exists but is not a directory
}

// Load implements Store.
func (s *disk) Load(ctx context.Context) (State, error) {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return State{}, ErrClosed
	case s.failed != nil:
		return State{}, s.failed
	case s.db != nil:
		return s.reload(ctx)
	}
	return s.recover(ctx)
}

// checkCellFile verifies the page structure of db, and returns its position in the log. The
// buckets can be walked safely only if the pages form valid trees.
func checkCellFile(ctx context.Context, db *bolt.DB) (p position, err error) {
	if err := checkPages(ctx, db); err != nil {
		return p, err
	}
	err = catchFaults(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) (err error) {
			p, err = readPosition(tx)
			return err
		})
	})
	return p, err
}

// reload implements every Load but the first.
func (s *disk) reload(ctx context.Context) (State, error) {
	p, err := checkCellFile(ctx, s.db)
	if err != nil {
		return State{}, err
	}
	r, err := replay(ctx, s.dir, s.opts.Files, p.nodeID, p.next)
	if err != nil {
		return State{}, err
	}
	return readCells(ctx, s.db, r, &s.opts)
}

// openFiles verifies the structure of the bbolt file, opens it for writing, and replays the
// log. It does not change the content of any file.
func (s *disk) openFiles(ctx context.Context) (db *bolt.DB, pages pageUsage, r replayResult, err error) {
	verify, err := openCellFile(s.dir, true)
	if err != nil {
		return nil, pages, r, err
	}
	p, err := checkCellFile(ctx, verify)
	if err := errors.Join(err, verify.Close()); err != nil {
		return nil, pages, r, err
	}
	// Rewrite bbolt's two meta pages, which each transaction writes last. If their
	// fsync failed in the previous process, they may exist only in the page cache, and
	// another fsync would not write them.
	if err := rewrite(filepath.Join(s.dir, cellFileName), 0, 2*int64(os.Getpagesize())); err != nil {
		return nil, pages, r, fmt.Errorf("rewrite the meta pages of the database file %s: %w", cellFileName, err)
	}
	// Opening the file makes all its pages resident for a moment, so it must not wait until
	// the cells are in memory too.
	var opening sync.WaitGroup
	var openErr error
	opening.Go(func() { db, pages, openErr = openForCheckpoints(s.dir) })
	r, err = replay(ctx, s.dir, s.opts.Files, p.nodeID, p.next)
	if opening.Wait(); err != nil && openErr == nil {
		return nil, pages, r, errors.Join(err, db.Close())
	}
	return db, pages, r, errors.Join(openErr, err)
}

// recover implements the first Load. It verifies the directory and opens it for
// writing, whether the previous process exited cleanly or crashed.
func (s *disk) recover(ctx context.Context) (_ State, err error) {
	if s.savedEnd, err = readLogEnd(s.dir); err != nil {
		return State{}, err
	}
	if err := s.savedEnd.checkCellFileExists(s.dir); err != nil {
		return State{}, err
	}
	if err := s.initIfEmpty(); err != nil {
		return State{}, fmt.Errorf("initialize data directory %s: %w", s.dir, err)
	}
	db, pages, r, err := s.openFiles(ctx)
	if err != nil {
		return State{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, db.Close())
		}
	}()
	st, err := readCells(ctx, db, r, &s.opts)
	if err != nil {
		return State{}, err
	}
	if err := s.savedEnd.checkLog(st.NodeID, r); err != nil {
		return State{}, err
	}
	if err := removeNewCellFile(s.dir); err != nil {
		return State{}, fmt.Errorf("remove the file of an interrupted compaction: %w", err)
	}
	log, err := s.reopenLog(st.NodeID, r)
	if err != nil {
		return State{}, fmt.Errorf("reopen the write-ahead log: %w", err)
	}
	s.wal, s.db, s.pages, s.dirty, s.cells = log, db, pages, r.set, newCellCount(st)
	s.dirty.replaying = false // safe, because readCells has dropped the replayed changes that are already in the file
	s.dirty.hlcBound = st.HLCBound
	s.lastCommit = time.Now()
	s.saveLogEnd()
	s.updateDataSize()
	for _, ks := range s.dirty.keyspaces {
		s.cells.peak += len(ks.drops) // these cells still take space in the file
	}
	s.log.Debug("store loaded", "dir", s.dir, "cells", s.cells.total, "log_bytes", log.size(), "torn_tail", r.last.torn)

	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // runs until Close
	s.cancel = cancel
	s.done.Go(func() { s.checkpointLoop(runCtx) })
	s.maybeKick()
	return st, nil
}

// initIfEmpty creates the files of a new store. It creates the log first, so a bbolt
// file without a log always indicates damage.
func (s *disk) initIfEmpty() error {
	isNew, err := resetIfUninitialized(s.dir, s.opts.Files)
	if err != nil || !isNew {
		return err
	}
	log := &wal{dir: s.dir, nodeID: newNodeID(), files: s.opts.Files, next: 1}
	if err := log.startSegment(); err != nil {
		return err
	}
	if err := log.close(); err != nil {
		return err
	}
	failpoint.Hit("storage.cells.before-create")
	return createCellFile(s.dir, log.nodeID, log.next)
}

// reopenLog opens the log for appending after the replayed records, and truncates a
// torn final record.
func (s *disk) reopenLog(nodeID string, r replayResult) (*wal, error) {
	if r.unused != "" {
		if err := s.opts.Files.Remove(r.unused); err != nil {
			return nil, err
		}
	}
	log := &wal{dir: s.dir, nodeID: nodeID, files: s.opts.Files, next: r.last.next, segments: r.segments}
	f, err := s.opts.Files.Open(r.segments[len(r.segments)-1].path)
	if err != nil {
		return nil, err
	}
	log.file = f
	size, err := f.Size()
	if err == nil && size > r.last.end {
		err = f.Truncate(r.last.end)
	}
	failpoint.Hit("storage.reopen.before-sync")
	// Always sync. The previous process may have died before its fsync, and records
	// read from the page cache would then be served without being durable.
	if err == nil {
		err = s.rewriteTail(f, r.segments)
	}
	if err = errors.Join(err, f.Sync(), s.opts.Files.SyncDir(s.dir)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return log, nil
}

// rewriteTail rewrites the last records of the log, because their fsync may have
// failed. Earlier records are safe, since a later syncMark covers them. The last records
// are normally in f, the last segment. If f has no records, the last one is the end
// marker of the previous segment.
func (s *disk) rewriteTail(f File, segments []segment) error {
	last := segments[len(segments)-1]
	if last.tail < last.size || len(segments) == 1 {
		return f.Renew(last.tail)
	}
	before := segments[len(segments)-2]
	if before.size == 0 {
		return nil // that segment is already checkpointed and was not read
	}
	sealed, err := s.opts.Files.Open(before.path)
	if err != nil {
		return err
	}
	return errors.Join(sealed.Renew(before.tail), sealed.Sync(), sealed.Close())
}

// Commit implements Store.
func (s *disk) Commit(ctx context.Context, b Batch) error {
	if err := s.write(ctx, b); err != nil {
		return err
	}
	return s.sync()
}

// write implements twoStepStore.
func (s *disk) write(ctx context.Context, b Batch) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := checkBatch(&b); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.raiseFormat(&b); err != nil {
		return err
	}
	if err := s.waitForSpace(ctx); err != nil {
		return err
	}
	n, err := s.wal.append(&b, s.dirty)
	if errors.Is(err, ErrInvalid) {
		return err
	}
	if errors.Is(err, ErrFull) {
		s.updateStats(countRefusal)
		return err
	}
	if err != nil {
		return s.fail(fmt.Errorf("write log record to the write-ahead log: %w", err))
	}
	s.cells.apply(&b)
	s.updateStats(func(st *Stats) { st.CommittedBytes += uint64(n) })
	s.lastCommit = time.Now()
	s.maybeKick()
	return nil
}

// sync implements twoStepStore.
func (s *disk) sync() error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if file, records := s.wal.file, s.wal.unsynced; records > 0 { // a checkpoint or Close may have synced them
		if s.failed != nil {
			return s.failed
		}
		s.mu.Unlock() // writes continue
		err := syncSegment(file)
		s.mu.Lock()
		if err != nil {
			return s.failSync(err)
		}
		s.wal.unsynced -= records
	}
	s.updateStats(func(st *Stats) { st.Commits++ })
	return nil
}

// failSync fails the store after a failed fsync. s.syncMu must still be held, because
// another fsync could succeed without writing the records.
func (s *disk) failSync(err error) error {
	return s.fail(fmt.Errorf("sync the write-ahead log: %w", err))
}

// waitForSpace blocks while the log is at MaxLogBytes, and returns an error if the
// store cannot accept a commit. s.mu must be held; it is released while waiting.
func (s *disk) waitForSpace(ctx context.Context) error {
	for waited := false; ; waited = true {
		switch {
		case s.closed:
			return ErrClosed
		case s.failed != nil:
			return s.failed
		case s.wal == nil:
			return ErrNotLoaded
		case s.wal.size() < s.opts.MaxLogBytes:
			return nil
		case s.full:
			s.updateStats(countRefusal)
			return ErrFull
		}
		if !waited {
			s.updateStats(func(st *Stats) { st.ThrottledCommits++ })
		}
		changed := s.spaceChanged
		s.maybeKick()
		s.mu.Unlock()
		var err error
		select {
		case <-changed:
		case <-ctx.Done():
			err = ctx.Err()
		}
		s.mu.Lock()
		if err != nil {
			return err
		}
	}
}

// fail puts the store into the failed state and returns the first failure. The outcome
// of a write is unknown, so the files cannot be trusted until they are reopened and
// verified.
func (s *disk) fail(err error) error {
	if s.failed == nil {
		s.failed = fmt.Errorf("%w: %w", ErrFailed, err)
		close(s.spaceChanged)
		s.spaceChanged = make(chan struct{})
	}
	return s.failed
}

// failure returns the error with which the store has failed, or nil. s.mu must not be held.
func (s *disk) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// threshold returns the log size at which a checkpoint starts. It grows with the bbolt
// file. A checkpoint may rewrite every page of the file, so a larger file needs more
// changes per checkpoint to amortize the cost.
func (s *disk) threshold() int64 {
	return max(min(s.opts.CheckpointBytes, s.opts.MaxLogBytes/2), min(s.dataSize, s.opts.MaxLogBytes/2))
}

func (s *disk) maybeKick() {
	if s.wal.size() >= s.threshold() {
		wait.Notify(s.kick)
	}
}

// updateDataSize records the current size of the bbolt file.
func (s *disk) updateDataSize() {
	if info, err := os.Stat(s.db.Path()); err == nil {
		s.dataSize = info.Size()
	}
	s.updateStats(func(st *Stats) { st.DataBytes = s.dataSize })
}

// updateStats applies change to the statistics, and refreshes the size of the log in them. s.mu must be held.
func (s *disk) updateStats(change func(*Stats)) {
	s.statsMu.Lock()
	defer s.statsMu.Unlock()
	change(&s.stats)
	s.stats.LogBytes, s.stats.LogSegments = s.wal.size(), len(s.wal.segments)
}

func countRefusal(st *Stats) { st.RefusedCommits++ }

// Stats implements Store.
func (s *disk) Stats() Stats {
	s.statsMu.Lock()
	defer s.statsMu.Unlock()
	st := s.stats
	st.Path = s.dir
	return st
}

// Close implements Store. It interrupts a running checkpoint or compaction.
func (s *disk) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	close(s.spaceChanged)
	s.spaceChanged = make(chan struct{})
	cancel := s.cancel
	s.mu.Unlock()

	if cancel != nil {
		cancel()
	}
	s.done.Wait()
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if s.wal != nil && s.failed == nil {
		if err = s.wal.sync(); err != nil {
			err = s.failSync(err)
		}
		s.saveLogEnd()
	}
	if s.wal != nil {
		err = errors.Join(err, s.wal.close())
	}
	if s.db != nil && !s.stuckTx {
		err = errors.Join(err, s.db.Close())
	}
	return errors.Join(err, s.lock.Close())
}
