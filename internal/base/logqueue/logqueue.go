// Package logqueue keeps a stalled reader of a log, such as a full pipe or a paused terminal,
// from blocking the process that writes the log.
package logqueue

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"time"
)

const (
	// MaxBytes bounds the output that waits for the reader. As much again may be in the
	// process of being written.
	MaxBytes = 1 << 20
	// FlushTimeout bounds Flush.
	FlushTimeout = time.Second
)

// A Writer queues lines, and writes them in order on a goroutine that exists only while lines
// are waiting. When the queue is full, it drops new lines. It is safe for concurrent use.
type Writer struct {
	out io.Writer

	mu         sync.Mutex // protects the fields below
	lines      [][]byte
	size       int           // of lines, in bytes
	drained    chan struct{} // closed when the goroutine exits; nil if none is running
	dropped    uint64
	unreported int          // lines dropped after those in the queue
	report     slog.Handler // may be nil
}

// New returns a Writer that writes to out. Call Flush before the process exits.
func New(out io.Writer) *Writer { return &Writer{out: out} }

// Unwrap returns the destination of w.
func (w *Writer) Unwrap() io.Writer { return w.out }

// ReportTo makes w log the number of lines that it has dropped, once the reader continues.
// The record is logged whatever the level of log.
func (w *Writer) ReportTo(log *slog.Logger) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.report = log.Handler()
}

// Write queues or drops p, which counts as one line. It never blocks or fails.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unreported > 0 || w.size+len(p) > MaxBytes { // drop short lines too, so that there is one gap
		w.dropped++
		w.unreported++
	} else {
		w.lines, w.size = append(w.lines, bytes.Clone(p)), w.size+len(p)
	}
	if w.drained == nil {
		w.drained = make(chan struct{})
		go w.drain()
	}
	return len(p), nil
}

func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.lines) > 0 || w.unreported > 0 {
		lines, gap, report := w.lines, w.unreported, w.report
		w.lines, w.size, w.unreported = nil, 0, 0
		w.mu.Unlock()
		if gap > 0 && report != nil {
			reportGap(report, gap)
		}
		var failed uint64 // only counted, because a report would fail too
		for _, line := range lines {
			if _, err := w.out.Write(line); err != nil {
				failed++
			}
		}
		w.mu.Lock()
		w.dropped += failed
	}
	close(w.drained)
	w.drained = nil
}

// Dropped returns the number of lines that did not fit in the queue or could not be written.
func (w *Writer) Dropped() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped
}

// Flush waits until the queue is empty, for at most FlushTimeout.
func (w *Writer) Flush() {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	await(drained, FlushTimeout)
}

// await waits until drained is closed, unless it is nil.
func await(drained <-chan struct{}, timeout time.Duration) {
	if drained == nil {
		return
	}
	select {
	case <-drained:
	case <-time.After(timeout):
	}
}

// reportGap logs that lines were dropped, whatever the level of h.
func reportGap(h slog.Handler, lines int) {
	r := slog.NewRecord(time.Now(), slog.LevelWarn, "dropped log lines, because the log was not read fast enough", 0)
	r.AddAttrs(slog.Int("lines", lines))
	_ = h.Handle(context.Background(), r) // there is nowhere to report a failure
}
