package group

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

// An asyncLog wraps the Raft log so that a leader replicates commands to its followers
// while its own disk is still writing them (Ongaro 2014, §10.2.1). hashicorp/raft
// 1.8.0 writes first and replicates afterwards, so each commit would wait for two disk
// writes in a row.
//
// On a leader, StoreLogs returns before commands are on disk, yet Raft counts the
// leader toward their quorum. This replica must therefore not act on a commit until the
// entry is on its own disk too:
//
//   - The applier waits for the disk (waitStored), and so do proposals and watches.
//   - The commit index given to followers and reads is capped at the last stored entry
//     (capCommit).
//
// As a result, every visible commit is on the disks of a majority that includes this
// replica. All other writes are synchronous, and follow the pending commands:
//
//   - terms and votes, because they promise that earlier writes are durable;
//   - the first entry of a term, because it commits the entries of earlier terms;
//   - configurations, because the next change may start as soon as Raft considers this
//     one committed;
//   - everything that a follower stores, because it acknowledges those entries.
//
// Raft panics if it cannot read a committed entry or persist a term. When GetLog or
// SetUint64 fails, it therefore does not return. It closes the failed channel, blocks
// until close is called, and then exits the calling goroutine.
//
// When the disk is full (storage.ErrFull), StoreLogs reports the error to Raft and
// SetUint64 waits for free space. If the error would leave Raft with a wrong view of
// the log, the log fails, and the replica must be reopened from disk.
type asyncLog struct {
	logstore.Log
	isLeader func() bool
	// compactionLimit returns the highest index that compaction may delete. If it is
	// nil, there is no limit.
	compactionLimit func() uint64
	snapshotIndex   func() uint64 // returns the index of the newest snapshot; the function may be nil
	raftStarted     atomic.Bool   // Raft's goroutines have started; from then on, a.halt blocks instead of returning an error
	failed          chan struct{} // closed when the log fails, after err is set
	diskFull        atomic.Bool   // the last synchronous write of entries or a term hit a full disk
	// truncated is set after the end of the log has been deleted, until the replacement
	// entries are stored. During that time, hashicorp/raft 1.8.0 still caches the old
	// last index, so a failed append would leave Raft believing that the deleted
	// entries exist.
	truncated atomic.Bool
	overdue   atomic.Int32  // number of writes that have been pending for StallTimeout or longer
	stalls    chan struct{} // capacity 1; signaled when a write becomes overdue

	mu      sync.Mutex // protects the fields below
	changed *sync.Cond
	pending []*raft.Log // entries not yet known to be on disk, in index order; GetLog serves them
	writing bool
	err     error // why the log failed; once set, nothing more is written
	closed  bool
}

// errNotStored means that Raft committed a command that will never reach this replica's
// disk.
var errNotStored = errors.New("the command was not stored on the leader's disk, because its Raft log failed or was closed")

func newAsyncLog(log logstore.Log, isLeader func() bool) *asyncLog {
	a := &asyncLog{Log: log, isLeader: isLeader, failed: make(chan struct{}), stalls: make(chan struct{}, 1)}
	a.changed = sync.NewCond(&a.mu)
	return a
}

// IsMonotonic implements raft.MonotonicLogStore by asking the underlying log.
func (a *asyncLog) IsMonotonic() bool {
	m, ok := a.Log.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// StoreLog implements raft.LogStore.
func (a *asyncLog) StoreLog(log *raft.Log) error { return a.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (a *asyncLog) StoreLogs(logs []*raft.Log) error {
	async := a.isLeader()
	for _, log := range logs {
		async = async && log.Type == raft.LogCommand
	}
	if !async {
		if err := a.flush(); err != nil {
			return err
		}
		failpoint.Hit("raft.append.before-store")
		err := a.timed(func() error { return a.Log.StoreLogs(logs) })
		failpoint.Hit("raft.append.after-store")
		if err == nil {
			a.truncated.Store(false)
		}
		a.diskFull.Store(errors.Is(err, storage.ErrFull))
		if errors.Is(err, storage.ErrFull) && a.raftViewIsStale(logs[0].Index) {
			return a.halt(err)
		}
		return a.recordFailure(err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil {
		return a.err
	}
	a.pending = append(a.pending, logs...)
	if !a.writing && len(a.pending) > 0 {
		a.writing = true
		go a.writePending() // exits when nothing is pending; Group.Close waits for it
	}
	return nil
}

// raftViewIsStale reports whether a failed append has left Raft with a wrong view of
// the log. The argument next is the index at which the append started. The view is
// wrong if part of the append was stored, or if the log was truncated just before the
// append.
func (a *asyncLog) raftViewIsStale(next uint64) bool {
	last, err := a.Log.LastIndex()
	return a.truncated.Load() || err != nil || last >= next
}

// full reports whether the disk is so full that commands may soon be rejected.
func (a *asyncLog) full() bool {
	f, ok := a.Log.(interface{ Full() bool })
	return ok && f.Full()
}

// writePending writes pending entries to disk until none are left. Each write takes all
// entries that have accumulated.
func (a *asyncLog) writePending() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) > 0 && a.err == nil {
		batch := a.pending
		a.mu.Unlock()
		failpoint.Hit("raft.ahead.before-append")
		err := a.timed(func() error { return a.Log.StoreLogs(batch) })
		failpoint.Hit("raft.ahead.after-append")
		a.mu.Lock()
		if err != nil {
			a.fail(fmt.Errorf("write entry %d to the Raft log: %w", batch[0].Index, err))
			break
		}
		a.pending = a.pending[len(batch):]
		if len(a.pending) == 0 {
			a.pending = nil
		}
		a.changed.Broadcast()
	}
	a.writing = false
	a.changed.Broadcast()
}

// flush waits until all entries that are pending now are on disk.
func (a *asyncLog) flush() error { return a.flushTo(math.MaxUint64) }

// flushTo is like flush, but only waits for entries up to index.
func (a *asyncLog) flushTo(index uint64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n := len(a.pending); n > 0 {
		index = min(index, a.pending[n-1].Index) // do not wait for later appends, which may never stop
	}
	for a.err == nil && len(a.pending) > 0 && a.pending[0].Index <= index {
		a.changed.Wait()
	}
	return a.err
}

// waitStored waits until the entry at index is on disk. It returns errNotStored if the
// log fails or is closed first.
func (a *asyncLog) waitStored(index uint64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) > 0 && a.pending[0].Index <= index {
		if a.err != nil || a.closed {
			return errNotStored
		}
		a.changed.Wait()
	}
	return nil
}

// capCommit lowers a commit index so that it covers only entries that are on disk.
func (a *asyncLog) capCommit(commit uint64) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) > 0 {
		return min(commit, a.pending[0].Index-1)
	}
	return commit
}

// close unblocks waitStored and halt.
func (a *asyncLog) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	a.changed.Broadcast()
}

func (a *asyncLog) isClosed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed
}

// waitIdle waits for the background writer to exit. The caller must not store entries
// afterwards.
func (a *asyncLog) waitIdle() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.writing {
		a.changed.Wait()
	}
}

// GetLog implements raft.LogStore.
func (a *asyncLog) GetLog(index uint64, log *raft.Log) error {
	a.mu.Lock()
	if n := len(a.pending); n > 0 && index >= a.pending[0].Index && index <= a.pending[n-1].Index {
		*log = *a.pending[index-a.pending[0].Index]
		a.mu.Unlock()
		return nil
	}
	a.mu.Unlock()
	err := a.Log.GetLog(index, log)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return a.halt(fmt.Errorf("read entry %d from the Raft log: %w", index, err))
	}
	return err
}

// LastIndex implements raft.LogStore.
func (a *asyncLog) LastIndex() (uint64, error) {
	a.mu.Lock()
	if n := len(a.pending); n > 0 {
		defer a.mu.Unlock()
		return a.pending[n-1].Index, nil
	}
	a.mu.Unlock()
	return a.Log.LastIndex()
}

// FirstIndex implements raft.LogStore.
func (a *asyncLog) FirstIndex() (uint64, error) {
	first, err := a.Log.FirstIndex()
	if err != nil || first != 0 {
		return first, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) > 0 {
		return a.pending[0].Index, nil
	}
	return a.Log.FirstIndex() // the pending entries may have been written since the first call
}

// DeleteRange implements raft.LogStore. When Raft compacts the start of the log,
// DeleteRange may delete less than requested. Two snapshots are kept on disk, and the
// older one is usable only if the log entries after it still exist.
func (a *asyncLog) DeleteRange(from, to uint64) error {
	if err := a.flushTo(to); err != nil {
		return err
	}
	last, err := a.LastIndex()
	if err != nil {
		return a.recordFailure(err)
	}
	if to < last && a.compactionLimit != nil {
		if to = min(to, a.compactionLimit()); to < from {
			return nil
		}
	}
	err = a.timed(func() error {
		if to >= last && a.snapshotIndex != nil {
			if err := requireSnapshot(a.Log, a.snapshotIndex()); err != nil {
				return err
			}
		}
		return a.Log.DeleteRange(from, to)
	})
	if err == nil && to >= last {
		a.truncated.Store(true)
	}
	return a.recordFailure(err)
}

// Set implements raft.StableStore.
func (a *asyncLog) Set(key, value []byte) error {
	if err := a.flush(); err != nil {
		return err
	}
	failpoint.Hit("raft.vote.before-store")
	err := a.timed(func() error { return a.Log.Set(key, value) })
	failpoint.Hit("raft.vote.after-store")
	return a.recordFailure(err)
}

// diskFullRetryDelay is the delay before a write that hit a full disk is retried.
const diskFullRetryDelay = 200 * time.Millisecond

// SetUint64 implements raft.StableStore. Once Raft is running, it retries on a full
// disk until there is free space.
func (a *asyncLog) SetUint64(key []byte, value uint64) error {
	err := a.flush()
	if err == nil {
		failpoint.Hit("raft.term.before-store")
		err = a.timed(func() error { return a.Log.SetUint64(key, value) })
		for errors.Is(err, storage.ErrFull) && a.raftStarted.Load() {
			if a.isClosed() {
				// Returning an error would make Raft panic, so exit its goroutine
				// instead.
				runtime.Goexit()
			}
			a.diskFull.Store(true)
			time.Sleep(diskFullRetryDelay)
			err = a.Log.SetUint64(key, value)
			a.diskFull.Store(err != nil)
		}
		failpoint.Hit("raft.term.after-store")
	}
	if err != nil {
		return a.halt(fmt.Errorf("store the Raft term: %w", err))
	}
	return nil
}

// fail marks the log as failed, keeping the first error. The caller must hold mu.
func (a *asyncLog) fail(err error) {
	if a.err == nil {
		a.err = err
		close(a.failed)
		a.changed.Broadcast()
	}
}

// failure returns the error that made the log fail, or nil.
func (a *asyncLog) failure() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// recordFailure marks the log as failed if err matches storage.ErrFailed, and returns
// err. It is for errors that Raft handles without panicking.
func (a *asyncLog) recordFailure(err error) error {
	if errors.Is(err, storage.ErrFailed) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.fail(err)
	}
	return err
}

// halt marks the log as failed with an error that would make Raft panic. If Raft has
// not started yet, halt returns err. Otherwise halt never returns: it blocks until the
// log is closed and then exits the goroutine.
func (a *asyncLog) halt(err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail(err)
	if !a.raftStarted.Load() {
		return err
	}
	for !a.closed {
		a.changed.Wait()
	}
	runtime.Goexit()
	return nil
}
