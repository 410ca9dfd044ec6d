package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// Errors returned by stores and writers. Match them with errors.Is.
var (
	// ErrLocked means that another process, or another Store, has locked the directory.
	ErrLocked = errors.New("in use by another process")
	// ErrDamaged means that the files failed verification. See [DamageError].
	ErrDamaged = errors.New("store is damaged")
	// ErrFormat means that the files have a format version that this release does not
	// support. The error also matches ErrDamaged, although a newer release may be able
	// to read the files.
	ErrFormat = errors.New("unknown format version")
	// ErrFailed means that an earlier write or fsync failed. The outcome of that commit
	// is unknown, and the store rejects further commits until it is closed and
	// reopened.
	ErrFailed = errors.New("store failed")
	// ErrFull means that the disk has no space for a batch. Nothing was written, and
	// the commit may be retried.
	ErrFull = errors.New("disk is full")
	// ErrNotLoaded means that Commit was called before the first successful Load.
	ErrNotLoaded = errors.New("store is not loaded")
	// ErrClosed means that the store or the writer has been closed.
	ErrClosed = errors.New("store is closed")
	// ErrInvalid means that a batch was rejected because Load could not read it back.
	// Nothing was written.
	ErrInvalid = errors.New("invalid batch")
)

// A DamageError reports which file failed verification, and why. It matches ErrDamaged.
type DamageError struct {
	File   string // path of the file, or of the directory if a file is missing
	Reason string
	Cause  error // may be nil
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%v: %s: %s", ErrDamaged, e.File, e.Reason)
}

// Unwrap makes a DamageError match ErrDamaged and its cause.
func (e *DamageError) Unwrap() []error {
	if e.Cause == nil {
		return []error{ErrDamaged}
	}
	return []error{ErrDamaged, e.Cause}
}

// A Batch is a set of changes that a store commits atomically. The caller may reuse its
// slices after Commit returns. The cells are immutable, and the store may retain them.
type Batch struct {
	Keyspaces []KeyspaceBatch
	HLCBound  crdt.HLC // raises the stored upper bound of the hybrid logical clock; 0 or a lower value has no effect
}

// A KeyspaceBatch holds a batch's changes to one keyspace. Each stored value (a cell)
// is identified by its dot: a writer ID and a sequence number.
//
// No dot may be in both Put and Drop, or in both PendingAdd and PendingDrop. A dot is
// put at most once between two resets of the keyspace, because dots are never reissued
// and a dropped cell never comes back.
type KeyspaceBatch struct {
	Name string // 1 to MaxNameBytes bytes
	// Reset deletes the keyspace's existing content before the other fields are
	// applied. If they are all empty, the keyspace ceases to exist.
	Reset bool
	Put   []*crdt.Cell // new values, including those received from a peer whose anti-entropy round has not finished
	Drop  []crdt.Dot   // IDs of removed values; unknown IDs are ignored
	Clock []ClockEntry // new values of the clock entries that changed

	// PendingAdd and PendingDrop change the set of pending removals: deletions that
	// arrived before the value that they delete.
	PendingAdd  []crdt.Dot
	PendingDrop []crdt.Dot
}

// gone reports whether the batch deletes the keyspace without recreating it.
func (ks *KeyspaceBatch) gone() bool {
	return ks.Reset && len(ks.Put)+len(ks.Drop)+len(ks.Clock)+len(ks.PendingAdd)+len(ks.PendingDrop) == 0
}

// MaxNameBytes is the maximum length of a keyspace name.
const MaxNameBytes = 255

// A ClockEntry is the entry of one writer (an incarnation) in a keyspace's vector
// clock. A zero Entry removes the writer from the clock.
type ClockEntry struct {
	Inc   crdt.Inc
	Entry crdt.Entry
}

// State is the complete content of a store.
type State struct {
	HLCBound  crdt.HLC
	NodeID    string // random ID, generated when the store is created
	Keyspaces map[string]KeyspaceState
}

// KeyspaceState is the stored state of one keyspace. The caller of Load owns it.
type KeyspaceState struct {
	Cells   []*crdt.Cell // in no particular order
	Clock   *crdt.Clock
	Pending crdt.Dots
	// Blocks holds further cells, in full blocks. It is empty unless [Options.Blocks] is
	// set. Its type is not covered by the compatibility promise.
	Blocks []*cellblock.Block
}

// Len returns the number of cells, including those in blocks.
func (s KeyspaceState) Len() int { return len(s.Cells) + len(s.Blocks)*cellblock.MaxCells }

// A Store persists the state of a node. All methods are safe for concurrent use, and
// commits are serialized.
type Store interface {
	// Load verifies and returns the whole state. It must succeed once before Commit is
	// called, and may be called again later. If the error matches ErrDamaged, the
	// caller should Close the store, and Salvage or Discard the directory.
	Load(ctx context.Context) (State, error)
	// Commit writes b atomically, and returns nil once it is durable. Nothing was
	// written if the error is ErrInvalid, ErrFull, ErrNotLoaded or ErrClosed, or if ctx
	// was done before the write started. After any other error, the outcome is unknown
	// and the store rejects further commits with ErrFailed.
	Commit(ctx context.Context, b Batch) error
	// Stats returns the current sizes, and the counters since the store was opened.
	Stats() Stats
	// Close releases the store's resources. It may be called more than once.
	Close() error
}

// A twoStepStore offers the two steps of Store.Commit separately. They may run concurrently.
type twoStepStore interface {
	// write hands b to the operating system, so that it survives a crash of the process. Its
	// errors are those of Commit.
	write(ctx context.Context, b Batch) error
	// sync makes the earlier writes durable.
	sync() error
}

// oneStep is the twoStepStore of any other Store.
type oneStep struct{ Store }

func (s oneStep) write(ctx context.Context, b Batch) error { return s.Commit(ctx, b) }

func (oneStep) sync() error { return nil }

// Stats holds a store's sizes and counters.
type Stats struct {
	Path             string // the data directory; empty for an in-memory store
	DataBytes        int64  // size of the bbolt file
	LogBytes         int64  // size of the log, which Load would have to replay
	LogSegments      int
	Commits          uint64
	CommittedBytes   uint64  // bytes written to the log
	Checkpoints      uint64  // number of completed checkpoints
	CheckpointSecs   float64 // total duration of checkpoints, including their pauses
	CheckpointWrites uint64  // elements written or deleted by checkpoints
	Compactions      uint64  // times that the bbolt file was replaced with a smaller copy
	ThrottledCommits uint64  // commits that waited because the log had reached MaxLogBytes
	RefusedCommits   uint64  // commits and checkpoint transactions that failed on a full disk
}

// checkBatch returns an error that matches ErrInvalid if Load could not read b back.
func checkBatch(b *Batch) error {
	for i := range b.Keyspaces {
		ks := &b.Keyspaces[i]
		if len(ks.Name) == 0 || len(ks.Name) > MaxNameBytes {
			return fmt.Errorf("%w: keyspace name must have 1 to 255 bytes, not %d", ErrInvalid, len(ks.Name))
		}
		for _, c := range ks.Put {
			if err := checkCell(c); err != nil {
				return fmt.Errorf("%w: %w", ErrInvalid, err)
			}
		}
		for _, e := range ks.Clock {
			// Writer ID 0 does not belong to a real writer. Its clock entry only stores
			// a cutoff time, in the field Prefix: writers that started before that time
			// count as retired (see the birth horizon in crdt.Clock).
			if en := e.Entry; e.Inc == 0 && (len(en.Islands) > 0 || en.Closed || en.Sealed) {
				return fmt.Errorf("%w: bug in the caller: KeyspaceBatch.Clock misuses writer ID 0, which is reserved and may only set the field Entry.Prefix", ErrInvalid)
			}
		}
		for _, dots := range [][]crdt.Dot{ks.Drop, ks.PendingAdd, ks.PendingDrop} {
			for _, d := range dots {
				if d.Inc == 0 || d.Seq == 0 {
					return fmt.Errorf("%w: bug in the caller: KeyspaceBatch.Drop, PendingAdd or PendingDrop contains an invalid write ID (a crdt.Dot whose Inc or Seq is 0)", ErrInvalid)
				}
			}
		}
	}
	return nil
}

func checkCell(c *crdt.Cell) error {
	switch {
	case c == nil:
		return errors.New("bug in the caller: KeyspaceBatch.Put contains a nil cell (a nil *crdt.Cell)")
	case c.Dot.Inc == 0 || c.Dot.Seq == 0:
		return errors.New("bug in the caller: KeyspaceBatch.Put contains a value with an invalid write ID (its Dot.Inc or Dot.Seq is 0)")
	case len(c.Key) == 0 || len(c.Key) > crdt.MaxMirroredKeyBytes:
		return fmt.Errorf("cannot store the value with write ID %v: its field Key is empty or too long (%d bytes)", c.Dot, len(c.Key))
	case len(c.Path) > crdt.MaxKeyBytes:
		return fmt.Errorf("cannot store the value with write ID %v: its field Path is too long (%d bytes)", c.Dot, len(c.Path))
	case len(c.Value) > crdt.MaxValueBytes:
		return fmt.Errorf("cannot store the value with write ID %v: its field Value is too long (%d bytes)", c.Dot, len(c.Value))
	case !c.Kind.Valid():
		return fmt.Errorf("cannot store the value with write ID %v: it has the unknown Kind %d", c.Dot, c.Kind)
	case c.Expires < 0:
		return fmt.Errorf("cannot store the value with write ID %v: its field Expires must not be negative", c.Dot)
	}
	return nil
}
