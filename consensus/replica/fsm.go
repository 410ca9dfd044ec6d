package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
)

// appendCommand appends cmd to a log entry. An entry is a sequence of commands, each
// prefixed with its length as a uvarint.

func appendCommand(entry, cmd []byte) []byte {
	entry = binary.AppendUvarint(entry, uint64(len(cmd)))
	return append(entry, cmd...)
}

// splitEntry calls yield for each command in an entry. A malformed remainder is yielded
// as one empty command, which the state machine rejects identically on every replica.
func splitEntry(entry []byte, yield func(cmd []byte)) {
	for len(entry) > 0 {
		cmd, rest, err := cutPrefixed(entry)
		yield(cmd)
		if err != nil {
			return
		}
		entry = rest
	}
}

// countCommands returns the number of commands that splitEntry yields.
func countCommands(entry []byte) (n int) {
	splitEntry(entry, func([]byte) { n++ })
	return n
}

// An outcome is the result of one command, with the command's index. Commands are
// numbered consecutively from 1, independently of Raft log indexes.
type outcome struct {
	index    uint64
	result   machine.Result
	rejected error // set if the command never reached the state machine
}

// A state is one keyspace's state machine, together with the watches and calls that
// wait on it. It implements group.FSM.
type state struct {
	hasClock atomic.Bool // the keyspace has reached machine.ProgramLevel

	mu        sync.Mutex // protects the fields below
	machine   *machine.Machine
	applied   uint64 // index of the last applied command
	created   bool   // false until the keyspace is created in the Raft group that it shares with others
	epoch     uint64 // the keyspace's own epoch (count of recoveries and re-creations), excluding that of a shared group
	halted    bool   // a command from a newer version was found; applies and reads now fail
	closed    bool
	done      chan struct{} // closed when the state is closed or halted
	stampedAt time.Time     // when the state machine's clock last advanced
	notifier  notifier
	origins   origins
	waiters   map[chan struct{}]uint64 // each channel is closed when applied reaches its value; one per batch of reads
	onApplied func([]outcome)          // called with the outcomes of each entry, in log order
	onHalt    func(error)              // called once when halted is set
	markers   map[string]*markerState  // no-op commands at which to capture the state for a replica comparison; usually empty
	feed      feed
}

var _ group.FSM = (*state)(nil)

// newState returns the state of a keyspace that has its own log.
func newState(epoch uint64) *state {
	s := newUncreatedState()
	s.created, s.epoch = true, epoch
	s.machine.Begin(epoch)
	return s
}

// newUncreatedState returns a placeholder state for a keyspace in a shared Raft group,
// for use until the group applies the entry that creates the keyspace.
func newUncreatedState() *state {
	return &state{machine: machine.New(), notifier: newNotifier(), origins: newOrigins(), waiters: make(map[chan struct{}]uint64), done: make(chan struct{})}
}

// setOnApplied registers a callback for the outcomes of all entries applied from now
// on.
func (s *state) setOnApplied(fn func([]outcome)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onApplied = fn
}

// close terminates all watches and waiting calls. The argument halted is true if the
// cause is a command from a newer version.
func (s *state) close(halted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeLocked(halted)
}

func (s *state) closeLocked(halted bool) {
	s.halted = s.halted || halted
	if s.closed {
		return
	}
	s.closed = true
	close(s.done)
	s.notifier.close()
}

// err returns the reason why the state must not be read, or nil.
func (s *state) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.halted:
		return errNewerVersion
	case s.closed:
		return group.ErrClosed
	case !s.created:
		return errNotCreated
	}
	return nil
}

// errNewerVersion means that the log contains a command that this version does not
// understand. The replica must halt, or it would diverge from the others.
var errNewerVersion = errors.New("the log was written by a later version of meshkv: upgrade this node")

// Apply implements group.FSM. It returns an []outcome with one element per command, or
// an error.
func (s *state) Apply(_ uint64, entry []byte) any {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.halted {
		return errNewerVersion
	}
	outcomes := make([]outcome, 0, countCommands(entry))
	floor, clock := s.machine.Floor(), s.machine.Time().Clock
	var by author.Author
	splitEntry(entry, func(cmd []byte) {
		if s.halted {
			return
		}
		if note, ok := parseNote(cmd); ok {
			by = note
		}
		result := s.machine.Apply(s.applied+1, cmd)
		if errors.Is(result.Err, machine.ErrUnknownCommand) || errors.Is(result.Err, machine.ErrUnknownVersion) {
			s.closeLocked(true)
			if s.onHalt != nil {
				s.onHalt(errNewerVersion)
			}
			return
		}
		s.applied++
		outcomes = append(outcomes, outcome{index: s.applied, result: result})
		s.notifier.record(&result)
		s.feed.record(&result, by)
		s.origins.record(s.machine, cmd, &result)
		if len(s.markers) > 0 {
			s.captureIfMarker(cmd)
		}
	})
	if s.machine.Floor() != floor {
		// The revision has jumped after a restore or recovery, which discards the
		// history. Wake the watches, so that they report ErrCompacted.
		s.notifier.wakeAll()
	}
	s.noteClock(clock)
	s.notifier.flush()
	s.wake()
	if s.onApplied != nil {
		s.onApplied(outcomes)
	}
	return outcomes
}

// noteClock updates hasClock and stampedAt after a change of the state machine, whose clock
// had the given value before. The caller must hold mu.
func (s *state) noteClock(before int64) {
	s.hasClock.Store(s.machine.Status().Level >= machine.ProgramLevel)
	if s.machine.Time().Clock != before {
		s.stampedAt = time.Now()
	}
}

// wake releases the waiters whose index has been applied. The caller must hold mu.
func (s *state) wake() {
	for c, index := range s.waiters {
		if index <= s.applied {
			close(c)
			delete(s.waiters, c)
		}
	}
}

// index returns the index of the last applied command. It is cheaper than view, which
// makes later commands pay for copy-on-write.
func (s *state) index() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.applied
}

// view returns a snapshot of the current state.
func (s *state) view() *machine.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.View()
}

// viewAt waits until the command at index is applied, and returns a snapshot of the
// state.
func (s *state) viewAt(ctx context.Context, index uint64) (*machine.View, error) {
	s.mu.Lock()
	if s.halted {
		s.mu.Unlock()
		return nil, errNewerVersion
	}
	if s.applied >= index {
		defer s.mu.Unlock()
		return s.machine.View(), nil
	}
	c := make(chan struct{})
	s.waiters[c] = index
	s.mu.Unlock()
	select {
	case <-c:
		return s.view(), nil
	case <-s.done:
		return nil, s.err()
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiters, c)
		return nil, context.Cause(ctx)
	}
}

// Snapshot implements group.FSM.
func (s *state) Snapshot() (group.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.halted {
		return nil, errNewerVersion
	}
	return s.machine.View().Snapshot, nil
}

// Restore implements group.FSM.
func (s *state) Restore(r io.Reader) error {
	restored := machine.New()
	if err := restored.Restore(r); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replaceMachine(restored, restored.View().Status().Applied)
	return nil
}

// replaceMachine switches to a state machine that was restored from a snapshot. The
// caller must hold mu.
func (s *state) replaceMachine(m *machine.Machine, applied uint64) {
	s.machine, s.applied, s.feed = m, applied, feed{}
	s.noteClock(0)
	s.notifier.wakeAll()
	s.abandonMarkers()
	s.wake()
}
