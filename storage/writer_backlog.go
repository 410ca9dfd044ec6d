package storage

import "time"

// stallTimeout is how long one write or fsync may take before the writer counts as stalled.
const stallTimeout = time.Second

// Backlog returns the number of bytes that are not durable yet, and the age of the
// oldest such change.
func (w *Writer) Backlog() (bytes int64, lag time.Duration) {
	bytes = max(0, w.bytes.Load()) // can be briefly negative: Append adds its bytes after releasing mu
	if at := w.oldest.Load(); at != 0 {
		return bytes, time.Since(time.Unix(0, at))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.next.since.IsZero() {
		lag = time.Since(w.next.since)
	}
	return bytes, lag
}

// Overloaded reports whether the disk is full or the backlog exceeds MaxBacklog or MaxLag, in
// which case callers should reject or delay new writes. It costs three atomic loads.
func (w *Writer) Overloaded() bool { return w.bytes.Load() >= w.limit.Load() || w.full.holds() }

// Full reports whether the writer is blocked because the disk is full.
func (w *Writer) Full() bool { return w.full.holds() }

// Stalled reports whether the disk is full, or has not completed an operation within a second.
// Meanwhile, the writer keeps only the net effect of the changes that it accepts.
func (w *Writer) Stalled() bool { return w.stalled.holds() }

// Saturated reports whether callers should pause the changes that other nodes send. A slow disk
// catches up during such a pause, but a stalled one does not. So a stalled writer is saturated only
// once its backlog reaches MaxBacklog.
func (w *Writer) Saturated() bool {
	bytes := w.bytes.Load()
	return bytes >= w.opts.MaxBacklog || bytes >= w.limit.Load() && !w.stalled.holds()
}

// coalesceAt returns the size at which a stalled writer next coalesces a. The steps grow with a,
// so that the cost for each change stays constant.
func (w *Writer) coalesceAt(a *accumulator) int64 {
	return a.coalesced + max(a.coalesced/4, w.opts.MaxBacklog/64)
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

// watch runs an operation of the store, and reports the writer as stalled once that exceeds stallTimeout.
func (w *Writer) watch(operation func() error) error {
	timer := time.AfterFunc(stallTimeout, w.stalled.enter)
	err := operation()
	if !timer.Stop() {
		w.stalled.exit()
	}
	return err
}
