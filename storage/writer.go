package storage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// WriterOptions configures a Writer. The zero value selects the defaults.
type WriterOptions struct {
	// MaxBacklog is the number of uncommitted bytes at which Overloaded returns true.
	// The writer itself never rejects a change because of its backlog. Default: 64 MiB.
	MaxBacklog int64
	// MaxLag makes Overloaded return true once the backlog would take this long to
	// write, at the throughput of recent commits. A backlog below MaxBacklog/16 never
	// counts as overloaded, so that a brief disk stall under light load is tolerated.
	// Default: 500 ms.
	MaxLag time.Duration
	// Linger is the minimum time between the starts of two commits. A longer time means
	// fewer fsyncs, but changes take longer to become durable. A call of Wait ends the
	// delay early. A negative value disables the delay. Default: 20 ms.
	Linger time.Duration
	// Gather is how long the first change of a batch waits for more changes before it
	// is committed. Wait, Hurry and a batch of 256 KiB end the delay early. Default: no delay.
	Gather time.Duration
	// BeforeCommit, if not nil, is called before each batch is written, once it is complete. It
	// should return soon after needed reports that a caller waits for the writer, or that the
	// backlog is approaching its limit.
	BeforeCommit interface{ Barrier(needed func() bool) }
}

const (
	defaultMaxBacklog = 64 << 20
	minBacklogDivisor = 16 // the adaptive limit never falls below MaxBacklog divided by this
	defaultMaxLag     = 500 * time.Millisecond
	minSampleBytes    = 256 << 10 // smaller batches are not used to estimate throughput
	gatherBytes       = 256 << 10 // a batch of this size is worth a commit
	defaultLinger     = 20 * time.Millisecond
)

// A Writer implements group commit. It accumulates the changes of many keyspaces and
// commits them as one batch once the previous commit has finished, so a slower disk
// yields larger batches. The changes of one Append are never split across batches, and
// batches are committed in order.
//
// Flush ends a batch early, and writes it without an fsync. The next commit makes it durable.
type Writer struct {
	store   twoStepStore
	opts    WriterOptions
	wake    chan struct{} // capacity 1; signaled when w.next receives its first change
	hurry   chan struct{} // capacity 1; signaled by Wait and Hurry
	flushes chan struct{} // capacity 1; signaled by Flush
	bytes   atomic.Int64  // backlog: bytes accumulated or being committed
	limit   atomic.Int64  // backlog size at which the writer is overloaded
	oldest  atomic.Int64  // Unix ns of the oldest change being committed, or 0
	hurried atomic.Uint64 // number of the latest batch for which Hurry was called
	written atomic.Uint64 // number of the latest batch that has been written; stored with mu held

	full    condition // a write is blocked by a full disk
	stalled condition // a write or an fsync is blocked by a full disk, or has exceeded stallTimeout

	writing iomutex.Mutex // held while a batch is taken and written; acquired before mu

	mu    sync.Mutex // protects the fields below
	open  *accumulator
	taken *accumulator // the batch that is being written; empty if there is none
	next  *commit      // the commit that will make open durable
	err   error        // why the writer has stopped; nil while it accepts changes
}

// A commit tracks the outcome of one fsync. done is closed after err is set.
type commit struct {
	done    chan struct{}
	err     error
	since   time.Time   // when its first change was added, or zero; protected by Writer.mu
	bytes   int64       // the backlog bytes of its written batches; protected by Writer.writing
	waited  atomic.Bool // a caller of Wait is blocked on this commit
	hurried atomic.Bool // the Gather delay has ended
}

func newCommit() *commit { return &commit{done: make(chan struct{})} }

func (c *commit) finish(err error) {
	c.err = err
	close(c.done)
}

// A Ticket identifies the commit that contains a change. The zero Ticket means that
// there was nothing to commit.
type Ticket struct {
	commit *commit
	batch  uint64
}

// Done returns a channel that is closed when the commit has succeeded or failed. It
// returns nil for the zero Ticket.
func (t Ticket) Done() <-chan struct{} {
	if t.commit == nil {
		return nil
	}
	return t.commit.done
}

// NewWriter returns a Writer for store, which must already be loaded. Nothing is
// committed until Run is called.
func NewWriter(store Store, o *WriterOptions) *Writer {
	w := &Writer{
		store:   oneStep{store},
		wake:    make(chan struct{}, 1),
		hurry:   make(chan struct{}, 1),
		flushes: make(chan struct{}, 1),
		open:    newAccumulator(),
		taken:   newAccumulator(),
		next:    newCommit(),
	}
	w.open.number = 1
	if s, ok := store.(twoStepStore); ok {
		w.store = s
	}
	if o != nil {
		w.opts = *o
	}
	if w.opts.MaxBacklog == 0 {
		w.opts.MaxBacklog = defaultMaxBacklog
	}
	w.limit.Store(w.opts.MaxBacklog)
	if w.opts.MaxLag == 0 {
		w.opts.MaxLag = defaultMaxLag
	}
	if w.opts.Linger == 0 {
		w.opts.Linger = defaultLinger
	}
	return w
}

// Append queues a keyspace's changes ch, together with the entries of clock that ch
// lists. The caller must hold the keyspace's lock, so that changes are appended in
// order. Append retains neither ch nor clock, and never waits for the disk. It fails
// only after the writer has stopped, with Run's error or ErrClosed.
func (w *Writer) Append(keyspace string, ch *crdt.Changes, clock *crdt.Clock) (Ticket, error) {
	if ch.Empty() {
		return Ticket{}, nil
	}
	return w.add("", keyspace, ch, clock)
}

// add implements Append and Replace. If the argument former is not empty, add first
// drops the keyspace of that name, in the same batch.
func (w *Writer) add(former, keyspace string, ch *crdt.Changes, clock *crdt.Clock) (Ticket, error) {
	w.mu.Lock()
	if w.err != nil {
		defer w.mu.Unlock()
		return Ticket{}, w.err
	}
	a := w.open
	if former != "" {
		a.keyspace(former).drop()
	}
	n := a.keyspace(keyspace).add(ch, clock)
	a.bytes += n
	if w.stalled.holds() && a.bytes >= w.coalesceAt(a) {
		n -= a.coalesce()
	}
	t, first := w.issueTicket()
	large := a.bytes >= min(gatherBytes, w.limit.Load()/2)
	w.mu.Unlock()

	w.bytes.Add(n)
	if large {
		w.endGather(t.commit)
	}
	if first {
		wait.Notify(w.wake)
	}
	return t, nil
}

// issueTicket returns the ticket for a change that was just added to w.open, and reports whether
// the change is the first of its commit. w.mu must be held.
func (w *Writer) issueTicket() (t Ticket, first bool) {
	w.open.empty = false
	first = w.next.since.IsZero()
	if first {
		w.next.since = time.Now()
	}
	return Ticket{w.next, w.open.number}, first
}

// Drop deletes a whole keyspace from the store. A later Append with the same name
// starts an empty keyspace. Errors are as for Append.
func (w *Writer) Drop(keyspace string) (Ticket, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return Ticket{}, w.err
	}
	w.open.keyspace(keyspace).drop()
	t, first := w.issueTicket()
	if first {
		wait.Notify(w.wake)
	}
	return t, nil
}

// Bound raises the persisted upper bound of the hybrid logical clock to h. If the
// writer has stopped, waiting for the ticket returns the error.
func (w *Writer) Bound(h crdt.HLC) Ticket {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		c := newCommit()
		c.finish(w.err)
		return Ticket{commit: c}
	}
	w.open.bound = max(w.open.bound, h)
	t, first := w.issueTicket()
	if first {
		wait.Notify(w.wake)
	}
	return t
}

// Wait blocks until t's change is durable, its commit fails, or ctx is done. If the
// commit fails, its outcome is unknown.
func (w *Writer) Wait(ctx context.Context, t Ticket) error { return w.wait(ctx, t, nil) }

// WaitIfRoom is like Wait, but returns ErrFull instead of blocking while the disk is
// full. The change stays queued and is committed once there is space.
func (w *Writer) WaitIfRoom(ctx context.Context, t Ticket) error {
	return w.wait(ctx, t, w.full.begun())
}

// Hurry ends the Gather delay for t's commit, and makes later calls of Flush cover t's change.
// It does not block.
func (w *Writer) Hurry(t Ticket) {
	if t.commit == nil {
		return
	}
	for old := w.hurried.Load(); old < t.batch; old = w.hurried.Load() {
		w.hurried.CompareAndSwap(old, t.batch)
	}
	w.endGather(t.commit)
}

func (w *Writer) endGather(c *commit) {
	if c.hurried.CompareAndSwap(false, true) {
		wait.Notify(w.hurry)
	}
}

// Flush waits until the operating system has the changes that were passed to Hurry, so that they
// survive a crash of the process. Concurrent calls share one write, which waits for an fsync only
// while a checkpoint starts.
//
// While the writer is [Writer.Stalled], it returns nil without waiting. Run must have been called.
func (w *Writer) Flush() error {
	target := w.hurried.Load()
	if w.written.Load() >= target || w.stalled.holds() {
		return nil
	}
	if written := w.requestWrite(target); written != nil {
		select {
		case <-written:
		case <-w.stalled.begun():
			return nil
		}
	}
	if w.written.Load() >= target {
		return nil
	}
	return w.failure()
}

// requestWrite returns a channel that is closed when the write of a batch has succeeded or failed,
// or nil if it already has.
func (w *Writer) requestWrite(batch uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.written.Load() >= batch || w.err != nil {
		return nil
	}
	a := w.taken
	if batch == w.open.number {
		a = w.open
	}
	if a.written == nil {
		a.written = make(chan struct{})
		if a == w.open {
			wait.Notify(w.flushes)
		}
	}
	return a.written
}

// failure returns the error with which the writer has stopped, or nil.
func (w *Writer) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *Writer) wait(ctx context.Context, t Ticket, full <-chan struct{}) error {
	if t.commit == nil {
		return nil
	}
	if t.commit.waited.CompareAndSwap(false, true) {
		wait.Notify(w.hurry)
	}
	select {
	case <-t.commit.done:
		return t.commit.err
	case <-full:
		select {
		case <-t.commit.done: // prefer the result of a commit that has already finished
			return t.commit.err
		default:
			return ErrFull
		}
	case <-ctx.Done():
		return ctx.Err()
	}
}
