package logqueue

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"
)

const (
	// maxRecords bounds the records that wait for a stalled handler.
	maxRecords = 4096
	// stallAfter is how long a handler may take for a record before it counts as stalled.
	stallAfter = 50 * time.Millisecond
)

// A Handler is to a [slog.Handler] what a [Writer] is to an io.Writer. Logging normally waits
// until the record has been handled, so that a crash loses nothing. Once a record has waited
// for 50 ms, logging only queues records, until the queue is empty again. When the queue is
// full, new records are dropped, and their number is logged later.
type Handler struct {
	out   slog.Handler
	queue *recordQueue // shared with the results of WithAttrs and WithGroup
}

type recordQueue struct {
	report slog.Handler

	mu      sync.Mutex // protects the fields below
	records []queuedRecord
	dropped int           // records dropped after those in the queue
	stalled bool          // callers do not wait
	drained chan struct{} // closed when the goroutine exits; nil if none is running
}

type queuedRecord struct {
	handle func()
	done   chan struct{}
}

// NewHandler returns a Handler that passes records to out, in order.
func NewHandler(out slog.Handler) *Handler { return &Handler{out, &recordQueue{report: out}} }

// Enabled implements slog.Handler.
func (h *Handler) Enabled(ctx context.Context, l slog.Level) bool { return h.out.Enabled(ctx, l) }

// WithAttrs implements slog.Handler.
func (h *Handler) WithAttrs(as []slog.Attr) slog.Handler {
	return &Handler{h.out.WithAttrs(as), h.queue}
}

// WithGroup implements slog.Handler.
func (h *Handler) WithGroup(name string) slog.Handler {
	return &Handler{h.out.WithGroup(name), h.queue}
}

// Handle implements slog.Handler. It never fails, because slog.Logger ignores errors.
func (h *Handler) Handle(ctx context.Context, r slog.Record) error {
	own := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		own.AddAttrs(slog.Attr{Key: a.Key, Value: snapshot(a.Value)})
		return true
	})
	q, done := h.queue, make(chan struct{})
	if !q.add(queuedRecord{func() { _ = h.out.Handle(ctx, own) }, done}) {
		return nil
	}
	select {
	case <-done:
	case <-time.After(stallAfter):
		q.mu.Lock()
		q.stalled = q.drained != nil
		q.mu.Unlock()
	}
	return nil
}

// snapshot copies a slice, and formats a map or pointer, because the caller may modify these
// while the record is in the queue.
func snapshot(v slog.Value) slog.Value {
	if v = v.Resolve(); v.Kind() != slog.KindAny {
		return v
	}
	if _, ok := v.Any().(error); ok {
		return v
	}
	switch x := reflect.ValueOf(v.Any()); x.Kind() {
	case reflect.Slice:
		return slog.AnyValue(reflect.AppendSlice(x.Slice3(0, 0, 0), x).Interface())
	case reflect.Map, reflect.Pointer:
		return slog.StringValue(fmt.Sprintf("%+v", v.Any()))
	}
	return v
}

// add queues or drops r, and reports whether the caller should wait for it.
func (q *recordQueue) add(r queuedRecord) (wait bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.records) >= maxRecords {
		q.dropped++
		return false
	}
	q.records = append(q.records, r)
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.drain()
	}
	return !q.stalled
}

func (q *recordQueue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.records) > 0 {
		records, dropped := q.records, q.dropped
		q.records, q.dropped = nil, 0
		q.mu.Unlock()
		for _, r := range records {
			r.handle()
			close(r.done)
		}
		if dropped > 0 {
			reportGap(q.report, dropped)
		}
		q.mu.Lock()
	}
	close(q.drained)
	q.drained, q.stalled = nil, false
}

// Flush waits until the queue is empty, for at most the given time.
func (h *Handler) Flush(timeout time.Duration) {
	h.queue.mu.Lock()
	drained := h.queue.drained
	h.queue.mu.Unlock()
	await(drained, timeout)
}
