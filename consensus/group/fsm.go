package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// An FSM is the replicated state machine. Apply, Snapshot and Restore are called from
// one goroutine. An FSM must be deterministic, so that the same commands lead to the
// same state on every replica: it must not read a clock or use randomness.
type FSM interface {
	// Apply applies a committed command. Indexes increase, but may have gaps. The
	// result is returned from Propose. Apply may retain cmd.
	Apply(index uint64, cmd []byte) any
	// Snapshot captures the current state. It must be fast, because it blocks Apply.
	Snapshot() (Snapshot, error)
	// Restore replaces the state with one that a Snapshot wrote.
	Restore(r io.Reader) error
}

// A Snapshot writes the state that FSM.Snapshot captured. It is called once.
type Snapshot func(w io.Writer) error

// snapshotMagic starts every snapshot. It is followed by the applied index (uint64,
// little-endian) and then by the FSM's data.
const snapshotMagic = "mkvgrp1\n"

// An applier adapts an FSM to raft.FSM and tracks the applied index. raft.AppliedIndex
// cannot be used for that, because it counts entries as soon as they are queued for the
// FSM.
type applier struct {
	fsm      FSM
	applying chan struct{} // capacity 1; signaled when a committed entry arrives
	// commandApplied has capacity 1, and is signaled when lastCommand changes.
	commandApplied chan struct{}
	// waitStored blocks until an entry is on the local disk. Its first error is kept in
	// storeErr, and no entry is applied after that. Only Raft's FSM goroutine accesses
	// storeErr.
	waitStored    func(index uint64) error
	storeErr      error
	restored      atomic.Uint64 // applied index of the last restored snapshot
	forceSnapshot bool          // take a snapshot even if nothing was applied since Restore

	mu      sync.Mutex // protects the fields below
	index   uint64     // applied index
	command entryID    // last command that was applied since the replica started
	waiters []waiter   // goroutines that wait for an index to be applied, one per batch of reads
	config  Configuration
}

func newApplier(fsm FSM, waitStored func(index uint64) error) *applier {
	return &applier{fsm: fsm, waitStored: waitStored, applying: make(chan struct{}, 1), commandApplied: make(chan struct{}, 1)}
}

type waiter struct {
	index uint64
	done  chan struct{}
}

// Implementing raft.ConfigurationStore makes Raft report configuration changes to the
// applier.
var _ raft.ConfigurationStore = (*applier)(nil)

// Apply implements raft.FSM. If the entry never reaches the local disk, it returns
// errNotStored without applying the command.
func (a *applier) Apply(log *raft.Log) any {
	if a.storeErr == nil {
		a.storeErr = a.waitStored(log.Index)
	}
	if a.storeErr != nil {
		return a.storeErr
	}
	wait.Notify(a.applying)
	failpoint.Hit("raft.apply.before")
	result := a.fsm.Apply(log.Index, log.Data)
	failpoint.Hit("raft.apply.after")
	a.advance(log.Index)
	a.mu.Lock()
	a.command = entryID{log.Index, log.Term}
	a.mu.Unlock()
	wait.Notify(a.commandApplied)
	return result
}

// lastCommand returns the last command that Apply has applied, or the zero entryID.
func (a *applier) lastCommand() entryID {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.command
}

// StoreConfiguration implements raft.ConfigurationStore. It records the configuration
// and advances the applied index.
func (a *applier) StoreConfiguration(index uint64, c raft.Configuration) {
	if a.storeErr != nil {
		return
	}
	wait.Notify(a.applying)
	a.configure(index, c)
	a.advance(index)
}

func (a *applier) configure(index uint64, c raft.Configuration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.config = newConfiguration(index, c)
}

// configuration returns the latest committed configuration. The caller must not modify
// it.
func (a *applier) configuration() Configuration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.config
}

func (a *applier) advance(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.index = index
	a.waiters = slices.DeleteFunc(a.waiters, func(w waiter) bool {
		if w.index > index {
			return false
		}
		close(w.done)
		return true
	})
}

// applied returns the index up to which all commands are applied.
func (a *applier) applied() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.index
}

// wait blocks until the command at index is applied or ctx is done.
func (a *applier) wait(ctx context.Context, index uint64) error {
	a.mu.Lock()
	if a.index >= index {
		a.mu.Unlock()
		return nil
	}
	w := waiter{index, make(chan struct{})}
	a.waiters = append(a.waiters, w)
	a.mu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiters = slices.DeleteFunc(a.waiters, func(o waiter) bool { return o == w })
	return context.Cause(ctx)
}

// unchangedSinceRestore reports whether the FSM still has the state of a restored snapshot.
func (a *applier) unchangedSinceRestore() bool {
	at := a.applied()
	return at > 0 && at == a.restored.Load()
}

func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if a.storeErr != nil { // Apply has skipped entries, so a snapshot would claim to include changes that it lacks
		return nil, a.storeErr
	}
	// Skip the snapshot if nothing was applied since the last restore. Raft would
	// otherwise take the same snapshot repeatedly, because it keeps asking for one
	// while its log is empty.
	if a.unchangedSinceRestore() && !a.forceSnapshot {
		return nil, raft.ErrNothingNewToSnapshot
	}
	s, err := a.fsm.Snapshot()
	if err != nil {
		return nil, err
	}
	failpoint.Hit("raft.snapshot.before-write")
	return persister{s, a.applied()}, nil
}

func (a *applier) Restore(r io.ReadCloser) (err error) {
	defer func() { err = errors.Join(err, r.Close()) }()
	meta, err := snapshotMetaOf(r)
	if err != nil {
		return err
	}
	var head [len(snapshotMagic) + 8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return fmt.Errorf("read snapshot header: %w", err)
	}
	if string(head[:len(snapshotMagic)]) != snapshotMagic {
		return errors.New("invalid snapshot: wrong magic number, so the data is corrupt or is not a Raft snapshot")
	}
	failpoint.Hit("raft.restore.before")
	if err := a.fsm.Restore(r); err != nil {
		return err
	}
	failpoint.Hit("raft.restore.after")
	a.configure(meta.ConfigurationIndex, meta.Configuration)
	a.restored.Store(binary.LittleEndian.Uint64(head[len(snapshotMagic):]))
	a.advance(a.restored.Load())
	return nil
}

func newestSnapshot(s raft.SnapshotStore) (*raft.SnapshotMeta, error) {
	list, err := s.List()
	if err == nil && len(list) == 0 {
		err = errors.New("no snapshot exists")
	}
	if err != nil {
		return nil, fmt.Errorf("find newest snapshot: %w", err)
	}
	return list[0], nil
}

// A persister adapts a Snapshot to raft.FSMSnapshot.
type persister struct {
	write Snapshot
	index uint64
}

// Release implements raft.FSMSnapshot. There is nothing to release.
func (persister) Release() {}

// Persist implements raft.FSMSnapshot.
func (p persister) Persist(sink raft.SnapshotSink) error {
	_, err := sink.Write(binary.LittleEndian.AppendUint64([]byte(snapshotMagic), p.index))
	if err == nil {
		err = p.write(sink)
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	failpoint.Hit("raft.snapshot.before-close")
	err = sink.Close()
	failpoint.Hit("raft.snapshot.after-close")
	return err
}
