package storage

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

const (
	// fullRetryInterval is the delay before retrying a write that failed on a full
	// disk.
	fullRetryInterval = 100 * time.Millisecond
	// shutdownRetries limits those retries once the writer is shutting down.
	shutdownRetries = 20
)

// Run commits batches until ctx is done, and then commits the remaining changes and
// returns nil. If a commit fails, Run returns the error immediately, and so do all
// pending waits and later calls. Run must be called exactly once.
func (w *Writer) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var flusher sync.WaitGroup
	defer flusher.Wait()
	defer cancel()
	flusher.Go(func() { w.serveFlushes(ctx) })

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
		// Check ctx before taking the commit. In the other order, a change appended
		// between the two steps could be left uncommitted at shutdown.
		ending := ctx.Err() != nil
		start := time.Now()
		committed, err := w.commitNext(ctx, ending)
		if err != nil || ending && !committed {
			return err
		}
		if committed {
			lastStart = start
		}
	}
}

// serveFlushes writes the batches that Flush waits for, also while Run waits for an fsync. Once
// ctx is done, Run writes them.
func (w *Writer) serveFlushes(ctx context.Context) {
	for {
		select {
		case <-w.flushes:
		case <-ctx.Done():
			return
		}
		runtime.Gosched() // lets the requests that are ready join the batch
		w.writing.Lock()
		w.mu.Lock()
		c, requested := w.next, w.open.written != nil
		if requested {
			w.takeBatch()
		}
		w.mu.Unlock()
		if requested {
			_, _ = w.writeTaken(ctx, c) // Run reports the error when it commits c
		}
		w.writing.Unlock()
	}
}

// commitNext makes the accumulated changes durable, and wakes the goroutines that wait for them.
// It reports whether there were any.
func (w *Writer) commitNext(ctx context.Context, ending bool) (committed bool, err error) {
	w.writing.Lock()
	c, err := w.takeCommit(ending)
	if c == nil {
		w.writing.Unlock()
		return false, err
	}
	took, err := w.writeTaken(ctx, c)
	w.writing.Unlock()

	if err == nil {
		start := time.Now()
		err = w.watch(w.store.sync)
		took += time.Since(start)
		failpoint.Hit("storage.writer.after-commit")
	}
	if err != nil {
		err = w.fail(err)
	} else {
		w.adaptLimit(c.bytes, took)
		w.bytes.Add(-c.bytes)
		w.oldest.Store(0)
	}
	c.finish(err)
	return true, err
}

// takeCommit takes the open batch, and returns its commit, or nil if that has no changes. If it has
// none and ending is true, takeCommit also closes the writer. It does so under the same lock, so that
// no change can slip in between. w.writing must be held.
func (w *Writer) takeCommit(ending bool) (*commit, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.next
	switch {
	case w.err != nil:
		return nil, w.err
	case c.since.IsZero():
		if ending {
			w.err = fmt.Errorf("writer: %w", ErrClosed)
		}
		return nil, nil
	}
	w.oldest.Store(c.since.UnixNano())
	w.next = newCommit()
	w.takeBatch()
	return c, nil
}

// takeBatch moves the open batch to w.taken. w.writing and w.mu must be held.
func (w *Writer) takeBatch() {
	w.open, w.taken = w.taken, w.open
	w.open.number = w.taken.number + 1
}

// writeTaken writes the batch w.taken as a part of the commit c, and returns how long the store
// took. w.writing must be held.
func (w *Writer) writeTaken(ctx context.Context, c *commit) (took time.Duration, err error) {
	a := w.taken
	if !a.empty {
		if w.opts.BeforeCommit != nil {
			w.opts.BeforeCommit.Barrier(func() bool { return w.needed(c) })
		}
		failpoint.Hit("storage.writer.before-commit")
		if took, err = w.write(ctx, a.build()); err != nil {
			return 0, w.fail(err)
		}
		c.bytes += a.bytes
		a.reset()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.written.Store(a.number)
	a.releaseWaiters()
	return took, nil
}

// write passes b to the store, and retries while the disk is full. It returns how long the last
// attempt took.
func (w *Writer) write(ctx context.Context, b Batch) (time.Duration, error) {
	attempt := func() error { return w.store.write(context.WithoutCancel(ctx), b) } // the last commit outlives ctx
	start := time.Now()
	err := w.watch(attempt)
	if !errors.Is(err, ErrFull) {
		return time.Since(start), err
	}
	w.stalled.enter()
	w.full.enter()
	for retriesLeft := shutdownRetries; errors.Is(err, ErrFull); {
		if retriesLeft == 0 {
			return 0, err // the writer remains full
		}
		time.Sleep(fullRetryInterval)
		if ctx.Err() != nil {
			retriesLeft--
		}
		start = time.Now()
		err = attempt()
	}
	w.full.exit()
	w.stalled.exit()
	return time.Since(start), err
}

// fail stops the writer, and returns its first failure. The changes that have accumulated will never
// be committed.
func (w *Writer) fail(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = fmt.Errorf("commit: %w", err)
		w.next.finish(w.err)
		w.open.releaseWaiters()
		w.taken.releaseWaiters()
	}
	return w.err
}

// needed reports whether a further delay of c, the current commit, would delay or fail a write.
func (w *Writer) needed(c *commit) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	flushing := w.taken.written != nil || w.open.written != nil
	awaited := c.waited.Load() || w.next.waited.Load()
	return flushing || awaited || w.bytes.Load() >= w.limit.Load()/2
}

// pause waits until d has passed since start, or until the function urgent returns true
// for the next commit. A signal on w.hurry may be left over from an earlier commit, so
// the signal alone does not end the pause; it only makes pause call urgent again.
func (w *Writer) pause(ctx context.Context, start time.Time, d time.Duration, urgent func(*commit) bool) {
	if d -= time.Since(start); d <= 0 {
		return
	}
	over := time.After(d)
	for {
		w.mu.Lock()
		c := w.next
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
