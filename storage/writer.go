package storage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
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
	// BeforeCommit, if not nil, is called before each commit, once its batch is complete. It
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
type Writer struct {
	store  Store
	opts   WriterOptions
	wake   chan struct{} // capacity 1; signaled when the accumulator w.open receives its first change
	hurry  chan struct{} // capacity 1; signaled by Wait and Hurry
	bytes  atomic.Int64  // backlog: bytes accumulated or being committed
	limit  atomic.Int64  // backlog size at which the writer is overloaded
	oldest atomic.Int64  // Unix ns of the oldest change being committed, or 0

	mu    sync.Mutex // protects the fields below
	open  *accumulator
	spare *accumulator  // the empty second accumulator; nil while its batch is being committed
	err   error         // why the writer has stopped; nil while it accepts changes
	full  chan struct{} // closed while the current commit is blocked by a full disk
}

// A commit tracks the outcome of one batch. done is closed after err is set.
type commit struct {
	done    chan struct{}
	err     error
	waited  atomic.Bool // a caller of Wait is blocked on this commit
	hurried atomic.Bool // Hurry was called for this commit
}

func newCommit() *commit { return &commit{done: make(chan struct{})} }

// A Ticket identifies the commit that contains a change. The zero Ticket means that
// there was nothing to commit.
type Ticket struct{ commit *commit }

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
		store: store,
		wake:  make(chan struct{}, 1),
		hurry: make(chan struct{}, 1),
		open:  newAccumulator(),
		spare: newAccumulator(),
		full:  make(chan struct{}),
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
	first := a.markNonEmpty()
	t, large := Ticket{a.commit}, a.bytes >= min(gatherBytes, w.limit.Load()/2)
	w.mu.Unlock()

	w.bytes.Add(n)
	if large {
		w.Hurry(t)
	}
	if first {
		wait.Notify(w.wake)
	}
	return t, nil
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
	if w.open.markNonEmpty() {
		wait.Notify(w.wake)
	}
	return Ticket{w.open.commit}, nil
}

// Bound raises the persisted upper bound of the hybrid logical clock to h. If the
// writer has stopped, waiting for the ticket returns the error.
func (w *Writer) Bound(h crdt.HLC) Ticket {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		c := newCommit()
		c.err = w.err
		close(c.done)
		return Ticket{c}
	}
	w.open.bound = max(w.open.bound, h)
	if w.open.markNonEmpty() {
		wait.Notify(w.wake)
	}
	return Ticket{w.open.commit}
}

// Wait blocks until t's change is durable, its commit fails, or ctx is done. If the
// commit fails, its outcome is unknown.
func (w *Writer) Wait(ctx context.Context, t Ticket) error { return w.wait(ctx, t, nil) }

// WaitIfRoom is like Wait, but returns ErrFull instead of blocking while the disk is
// full. The change stays queued and is committed once there is space.
func (w *Writer) WaitIfRoom(ctx context.Context, t Ticket) error {
	w.mu.Lock()
	full := w.full
	w.mu.Unlock()
	return w.wait(ctx, t, full)
}

// Hurry ends the Gather delay for t's commit. It does not block.
func (w *Writer) Hurry(t Ticket) {
	if t.commit != nil && t.commit.hurried.CompareAndSwap(false, true) {
		wait.Notify(w.hurry)
	}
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

// Backlog returns the number of bytes that are not durable yet, and the age of the
// oldest such change.
func (w *Writer) Backlog() (bytes int64, lag time.Duration) {
	bytes = max(0, w.bytes.Load()) // can be briefly negative: Append adds its bytes after releasing mu
	if at := w.oldest.Load(); at != 0 {
		return bytes, time.Since(time.Unix(0, at))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.open.empty {
		lag = time.Since(w.open.since)
	}
	return bytes, lag
}

// Overloaded reports whether the backlog exceeds MaxBacklog or MaxLag, in which case
// callers should reject or delay new writes. It costs two atomic loads.
func (w *Writer) Overloaded() bool { return w.bytes.Load() >= w.limit.Load() }

// Full reports whether the writer is blocked because the disk is full.
func (w *Writer) Full() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return wait.Closed(w.full)
}

// adaptLimit adjusts the backlog limit to the throughput of the latest commit.
func (w *Writer) adaptLimit(bytes int64, took time.Duration) {
	if bytes < minSampleBytes || took <= 0 {
		return
	}
	fits := int64(float64(bytes) * float64(w.opts.MaxLag) / float64(took))
	limit := (w.limit.Load() + fits) / 2
	w.limit.Store(min(max(limit, w.opts.MaxBacklog/minBacklogDivisor), w.opts.MaxBacklog))
}

// Run commits batches until ctx is done, and then flushes the remaining changes and
// returns nil. If a commit fails, Run returns the error immediately, and so do all
// pending waits and later calls. Run must be called exactly once.
func (w *Writer) Run(ctx context.Context) error {
	commitCtx := context.WithoutCancel(ctx) // the final flush must outlive ctx
	var lastStart time.Time
	for {
		select {
		case <-w.wake:
			w.pause(ctx, time.Now(), w.opts.Gather, func(c *commit) bool { return c.hurried.Load() || c.waited.Load() })
			if !lastStart.IsZero() { // lingering here, and not after the commit, saves an idle writer a wakeup
				w.pause(ctx, lastStart, w.opts.Linger, func(c *commit) bool { return c.waited.Load() })
			}
		case <-ctx.Done():
		}
		// Check ctx before taking the batch. In the other order, a change appended
		// between the two steps could be left uncommitted at shutdown.
		ending := ctx.Err() != nil
		start := time.Now()
		a := w.take(ending)
		if a == nil {
			if ending {
				return nil
			}
			continue
		}
		if err := w.flush(ctx, commitCtx, a); err != nil {
			return err
		}
		lastStart = start
	}
}

// take returns the accumulated changes and installs an empty accumulator, or returns
// nil if there are no changes. If there are none and ending is true, take also closes
// the writer. It does so under the same lock, so that no change can slip in between.
func (w *Writer) take(ending bool) *accumulator {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.open
	if a.empty {
		if ending {
			w.err = fmt.Errorf("writer: %w", ErrClosed)
		}
		return nil
	}
	w.oldest.Store(a.since.UnixNano())
	w.open, w.spare = w.spare, nil
	return a
}

const (
	// fullRetryInterval is the delay before retrying a write that failed on a full
	// disk.
	fullRetryInterval = 100 * time.Millisecond
	// shutdownRetries limits those retries once the writer is shutting down.
	shutdownRetries = 20
)

// commit passes b to the store, and retries while the disk is full. The writer reports
// itself as overloaded during the retries.
func (w *Writer) commit(running, ctx context.Context, b Batch, bytes int64) error {
	limit := w.limit.Load()
	for retriesLeft := shutdownRetries; ; {
		start := time.Now()
		err := w.store.Commit(ctx, b)
		full := errors.Is(err, ErrFull)
		if !full || retriesLeft == 0 {
			w.limit.Store(limit)
			w.adaptLimit(bytes, time.Since(start))
			w.setFull(full)
			return err
		}
		w.setFull(true) // set first, so that a caller that sees Overloaded also sees Full
		w.limit.Store(0)
		time.Sleep(fullRetryInterval)
		if running.Err() != nil {
			retriesLeft--
		}
	}
}

// setFull updates the result of Full. Setting it wakes the callers of WaitIfRoom.
func (w *Writer) setFull(full bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.full:
		if !full {
			w.full = make(chan struct{})
		}
	default:
		if full {
			close(w.full)
		}
	}
}

// needed reports whether a further delay of c, the current commit, would delay or fail a write.
func (w *Writer) needed(c *commit) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return c.waited.Load() || w.open.commit.waited.Load() || w.bytes.Load() >= w.limit.Load()/2
}

// flush commits the changes in a and wakes all goroutines that wait for them.
func (w *Writer) flush(running, ctx context.Context, a *accumulator) error {
	c, bytes := a.commit, a.bytes
	if w.opts.BeforeCommit != nil {
		w.opts.BeforeCommit.Barrier(func() bool { return w.needed(c) })
	}
	failpoint.Hit("storage.writer.before-commit")
	err := w.commit(running, ctx, a.build(), bytes)
	failpoint.Hit("storage.writer.after-commit")
	if err != nil {
		err = fmt.Errorf("commit: %w", err)
	}
	if err == nil {
		a.reset()
	}

	w.mu.Lock()
	if err == nil {
		w.spare = a
		w.bytes.Add(-bytes)
		w.oldest.Store(0)
	} else {
		w.err = err
	}
	next := w.open.commit
	w.mu.Unlock()

	c.err = err
	close(c.done)
	if err != nil { // changes accumulated in the meantime will never be committed
		next.err = err
		close(next.done)
	}
	return err
}

// pause waits until d has passed since start, or until the function urgent returns true
// for the commit being accumulated. A signal on w.hurry may be left over from an
// earlier commit, so the signal alone does not end the pause; it only makes pause call
// urgent again.
func (w *Writer) pause(ctx context.Context, start time.Time, d time.Duration, urgent func(*commit) bool) {
	if d -= time.Since(start); d <= 0 {
		return
	}
	over := time.After(d)
	for {
		w.mu.Lock()
		c := w.open.commit
		w.mu.Unlock()
		if urgent(c) {
			return
		}
		select {
		case <-over:
			return
		case <-ctx.Done():
			return
		case <-w.hurry:
		}
	}
}
