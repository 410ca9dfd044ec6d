package replica

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
)

// An entry of a shared log is a sequence of sections, each for one keyspace:
//
//	[kind u8] [id] [epoch uvarint] [commands]
//
// id and commands are byte strings prefixed with their length as a uvarint. commands
// has the same format as an entry of a log with a single keyspace. These are the
// section kinds.
const (
	sectionCommands = iota + 1 // commands; rejected if the keyspace does not exist
	sectionCreate              // creates the keyspace with the given epoch, unless it exists
	sectionDelete              // deletes the keyspace
)

func appendSection(entry []byte, kind byte, to target, commands []byte) []byte {
	return append(appendSectionHead(entry, kind, to, len(commands)), commands...)
}

// appendSectionHead appends a section up to its commands, which have the given size.
func appendSectionHead(entry []byte, kind byte, to target, size int) []byte {
	entry = appendCommand(append(entry, kind), []byte(to.id))
	return binary.AppendUvarint(binary.AppendUvarint(entry, to.epoch), uint64(size))
}

// packShared encodes a batch as an entry for a shared log. It sorts batch by keyspace,
// preserving the order within each.
func packShared(batch []*proposal) (entry []byte) {
	slices.SortStableFunc(batch, func(a, b *proposal) int { return strings.Compare(a.to.id, b.to.id) })
	for len(batch) > 0 {
		n := 1
		for n < len(batch) && batch[n].to.id == batch[0].to.id {
			n++
		}
		size := packedSize(batch[:n])
		entry = slices.Grow(entry, 1+3*binary.MaxVarintLen64+len(batch[0].to.id)+size)
		entry = appendCommands(appendSectionHead(entry, sectionCommands, batch[0].to, size), batch[:n])
		batch = batch[n:]
	}
	return entry
}

var errEntry = errors.New("malformed entry in a Raft log shared by several keyspaces: the entry is corrupt or was written by a newer version of meshkv")

// cutPrefixed splits a length-prefixed byte string off the front of b.
func cutPrefixed(b []byte) (part, rest []byte, err error) {
	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)-used) {
		return nil, nil, errEntry
	}
	return b[used : used+int(n)], b[used+int(n):], nil
}

// eachSection calls the given function for each section of an entry.
func eachSection(entry []byte, do func(kind byte, to target, commands []byte)) error {
	for len(entry) > 0 {
		kind := entry[0]
		id, rest, err := cutPrefixed(entry[1:])
		if err != nil {
			return err
		}
		epoch, used := binary.Uvarint(rest)
		if used <= 0 {
			return errEntry
		}
		commands, rest, err := cutPrefixed(rest[used:])
		if err != nil {
			return err
		}
		do(kind, target{string(id), epoch}, commands)
		entry = rest
	}
	return nil
}

// A sharedFSM holds the states of all keyspaces in a shared log. It implements
// group.FSM.
type sharedFSM struct {
	epoch  uint64      // the number of recoveries of the log, which is added to each keyspace's own epoch
	halted atomic.Bool // an entry from a newer version was found
	onHalt func(error) // called once when halted is set
	// onDelete is LogConfig.Deleted, and may be nil.
	onDelete func(id string, last *machine.View)

	mu      sync.Mutex // protects the fields below; acquired before any state.mu
	all     map[string]*state
	deleted chan struct{} // closed when all calls of onDelete so far have returned; nil before the first
}

var _ group.FSM = (*sharedFSM)(nil)

func newSharedFSM(epoch uint64) *sharedFSM {
	return &sharedFSM{epoch: epoch, all: make(map[string]*state)}
}

// stateOf returns the state of a keyspace. If the log has not created the keyspace yet,
// it adds a placeholder.
func (s *sharedFSM) stateOf(id string) *state {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stateOfLocked(id)
}

func (s *sharedFSM) stateOfLocked(id string) *state {
	st := s.all[id]
	if st == nil {
		st = newUncreatedState()
		st.onHalt = s.halt
		s.all[id] = st
	}
	return st
}

// release removes a keyspace's placeholder state after its local replica has been
// closed. It does nothing if the keyspace exists in the log.
func (s *sharedFSM) release(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.all[id]; st != nil && !st.exists() {
		delete(s.all, id)
	}
}

// ids returns the sorted IDs of the keyspaces that exist in the log.
func (s *sharedFSM) ids() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, st := range s.all {
		if st.exists() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (s *state) exists() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.created
}

// halt stops the whole log, because an entry or command comes from a newer version.
func (s *sharedFSM) halt(err error) {
	if !s.halted.Swap(true) && s.onHalt != nil {
		s.onHalt(err)
	}
}

// close terminates the watches and waiting calls of all keyspaces.
func (s *sharedFSM) close() {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.all))
	s.mu.Unlock()
	for _, st := range all {
		st.close(false)
	}
}

// Apply implements group.FSM. It returns an []outcome with one element per command, or
// an error.
func (s *sharedFSM) Apply(index uint64, entry []byte) any {
	if s.halted.Load() {
		return errNewerVersion
	}
	var outcomes []outcome
	err := eachSection(entry, func(kind byte, to target, commands []byte) {
		switch kind {
		case sectionCommands:
			if section := s.applyTo(to.id, index, commands); outcomes == nil {
				outcomes = section // most entries have one section, which needs no copy
			} else {
				outcomes = append(outcomes, section...)
			}
		case sectionCreate:
			// Hold the lock during create, so that the release method cannot mistake
			// the state for a placeholder and drop it.
			s.mu.Lock()
			s.stateOfLocked(to.id).create(to.epoch, s.epoch)
			s.mu.Unlock()
		case sectionDelete:
			s.mu.Lock()
			st := s.all[to.id]
			delete(s.all, to.id)
			if st != nil && s.onDelete != nil && st.exists() {
				s.reportDeletion(to.id, st.view())
			}
			s.mu.Unlock()
			if st != nil {
				st.close(false)
			}
		default:
			s.halt(errNewerVersion)
		}
	})
	if err != nil {
		s.halt(fmt.Errorf("%w: %w", errNewerVersion, err))
	}
	if s.halted.Load() {
		return errNewerVersion
	}
	return outcomes
}

// reportDeletion calls onDelete in the background, after the earlier calls. The caller must hold mu.
func (s *sharedFSM) reportDeletion(id string, last *machine.View) {
	earlier, done := s.deleted, make(chan struct{})
	s.deleted = done
	go func() { // Log.Close waits for it
		defer close(done)
		if earlier != nil {
			<-earlier
		}
		s.onDelete(id, last)
	}()
}

// awaitDeletions waits for the calls of onDelete that have been started.
func (s *sharedFSM) awaitDeletions() {
	s.mu.Lock()
	done := s.deleted
	s.mu.Unlock()
	if done != nil {
		<-done
	}
}

// create marks the keyspace as existing in the shared log. Creation counts as the
// keyspace's command number 1. A client can therefore wait for index 1 on another
// replica to be sure that the keyspace exists there.
func (s *state) create(epoch, logEpoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.created {
		return
	}
	s.created, s.epoch, s.applied = true, epoch, 1
	s.machine.Begin(epoch + logEpoch)
	s.wake()
}

// applyTo applies a section's commands to a keyspace, or rejects them all if the
// keyspace does not exist.
func (s *sharedFSM) applyTo(id string, index uint64, commands []byte) []outcome {
	s.mu.Lock()
	st := s.all[id]
	s.mu.Unlock()
	if st != nil && st.exists() {
		outcomes, _ := st.Apply(index, commands).([]outcome) // nil if the log has halted
		return outcomes
	}
	var outcomes []outcome
	splitEntry(commands, func([]byte) {
		outcomes = append(outcomes, outcome{rejected: fmt.Errorf("%w: %w", group.ErrNotApplied, errNotCreated)})
	})
	return outcomes
}

// sharedSnapshotMagic starts the snapshot of a shared log. It is followed by the number
// of keyspaces, and for each keyspace by its length-prefixed ID, its epoch, its applied
// index, and its state machine's snapshot. Numbers are uvarints. The state machine's
// snapshot is split into length-prefixed chunks, and ends with an empty chunk.
const sharedSnapshotMagic = "mkvlogs1"

// A sharedSnapshot holds the state of every keyspace at one log index.
type sharedSnapshot []stateSnapshot

type stateSnapshot struct {
	target
	applied uint64
	view    *machine.View
}

// Snapshot implements group.FSM.
func (s *sharedFSM) Snapshot() (group.Snapshot, error) {
	if s.halted.Load() {
		return nil, errNewerVersion
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var all sharedSnapshot
	for _, id := range slices.Sorted(maps.Keys(s.all)) {
		st := s.all[id]
		st.mu.Lock()
		if st.created {
			all = append(all, stateSnapshot{target{id, st.epoch}, st.applied, st.machine.View()})
		}
		st.mu.Unlock()
	}
	return func(w io.Writer) error {
		s.awaitDeletions() // until there is a snapshot, a restart replays the deletion and repeats the call
		return all.write(w)
	}, nil
}

func (all sharedSnapshot) write(to io.Writer) error {
	out := bufio.NewWriterSize(to, 64<<10)
	head := binary.AppendUvarint([]byte(sharedSnapshotMagic), uint64(len(all)))
	if _, err := out.Write(head); err != nil {
		return err
	}
	for _, st := range all {
		head := appendCommand(nil, []byte(st.id))
		head = binary.AppendUvarint(binary.AppendUvarint(head, st.epoch), st.applied)
		if _, err := out.Write(head); err != nil {
			return err
		}
		if err := st.view.Snapshot(chunkWriter{out}); err != nil {
			return err
		}
		if err := out.WriteByte(0); err != nil {
			return err
		}
	}
	return out.Flush()
}

// A chunkWriter writes each buffer as a length-prefixed chunk.
type chunkWriter struct{ out *bufio.Writer }

func (p chunkWriter) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if _, err := p.out.Write(binary.AppendUvarint(nil, uint64(len(b)))); err != nil {
		return 0, err
	}
	return p.out.Write(b)
}

// A chunkReader reads length-prefixed chunks, and returns io.EOF at the empty chunk.
type chunkReader struct {
	in   *bufio.Reader
	left uint64
	eof  bool
}

func (p *chunkReader) Read(b []byte) (int, error) {
	if p.left == 0 && !p.eof {
		n, err := binary.ReadUvarint(p.in)
		if err != nil {
			return 0, err
		}
		p.left, p.eof = n, n == 0
	}
	if p.eof {
		return 0, io.EOF
	}
	n, err := p.in.Read(b[:min(uint64(len(b)), p.left)])
	p.left -= uint64(n)
	return n, err
}

// maxIDLength limits the length of a keyspace ID in a snapshot. A longer ID indicates
// corruption.
const maxIDLength = 1 << 10

// Restore implements group.FSM.
func (s *sharedFSM) Restore(from io.Reader) error {
	in := bufio.NewReaderSize(from, 64<<10)
	magic := make([]byte, len(sharedSnapshotMagic))
	if _, err := io.ReadFull(in, magic); err != nil {
		return fmt.Errorf("%w: %w", machine.ErrSnapshot, err)
	}
	if string(magic) != sharedSnapshotMagic {
		return fmt.Errorf("%w: the data is not a snapshot of a shared log, a Raft group used by several keyspaces (wrong magic number)", machine.ErrSnapshot)
	}
	count, err := binary.ReadUvarint(in)
	if err != nil {
		return fmt.Errorf("%w: %w", machine.ErrSnapshot, err)
	}
	type restored struct {
		target
		applied uint64
		machine *machine.Machine
	}
	var all []restored
	for range count {
		var r restored
		if r.id, err = readID(in); err != nil {
			return err
		}
		for _, field := range []*uint64{&r.epoch, &r.applied} {
			if *field, err = binary.ReadUvarint(in); err != nil {
				return fmt.Errorf("%w: %w", machine.ErrSnapshot, err)
			}
		}
		r.machine = machine.New()
		body := &chunkReader{in: in}
		if err := r.machine.Restore(body); err != nil {
			return fmt.Errorf("keyspace %s: %w", r.id, err)
		}
		if _, err := io.Copy(io.Discard, body); err != nil { // consume the empty chunk, which Restore does not read
			return fmt.Errorf("%w: keyspace %s: %w", machine.ErrSnapshot, r.id, err)
		}
		all = append(all, r)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := make(map[string]bool)
	for _, r := range all {
		kept[r.id] = true
		st := s.stateOfLocked(r.id)
		st.mu.Lock()
		st.created, st.epoch = true, r.epoch
		st.replaceMachine(r.machine, r.applied)
		st.mu.Unlock()
	}
	for id, st := range s.all {
		if !kept[id] && st.exists() { // the keyspace was deleted by an entry that the snapshot covers
			delete(s.all, id)
			st.close(false)
		}
	}
	return nil
}

func readID(in *bufio.Reader) (string, error) {
	n, err := binary.ReadUvarint(in)
	if err == nil && n > maxIDLength {
		err = errors.New("the stored ID is too long, so the snapshot is corrupt")
	}
	if err != nil {
		return "", fmt.Errorf("%w: read keyspace ID: %w", machine.ErrSnapshot, err)
	}
	id := make([]byte, n)
	if _, err := io.ReadFull(in, id); err != nil {
		return "", fmt.Errorf("%w: read keyspace ID: %w", machine.ErrSnapshot, err)
	}
	return string(id), nil
}
