package api

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A lineStream writes JSON values as lines, or as server-sent events.
type lineStream struct {
	w       http.ResponseWriter
	rc      *http.ResponseController
	buf     *bufio.Writer
	timeout time.Duration // of each write; 0 leaves the deadline alone
	sse     bool
	begun   bool
}

func newLineStream(w http.ResponseWriter, timeout time.Duration, sse bool) *lineStream {
	l := &lineStream{w: w, rc: http.NewResponseController(w), timeout: timeout, sse: sse}
	l.buf = bufio.NewWriterSize(deadlineWriter{l}, 32<<10)
	return l
}

// A deadlineWriter sets a fresh deadline for each write, so that a client that stops
// reading is disconnected but a slow one is not.
type deadlineWriter struct{ l *lineStream }

func (d deadlineWriter) Write(b []byte) (int, error) {
	d.l.renewDeadline()
	return d.l.w.Write(b)
}

func (l *lineStream) renewDeadline() {
	if l.timeout > 0 {
		_ = l.rc.SetWriteDeadline(time.Now().Add(l.timeout)) // only httptest's recorder fails
	}
}

// begin sends the response header. Later errors must be reported as lines of the
// stream.
func (l *lineStream) begin() {
	if l.begun {
		return
	}
	l.begun = true
	h := l.w.Header()
	h.Set("Cache-Control", "no-store")
	if l.sse {
		h.Set("Content-Type", "text/event-stream")
	} else {
		h.Set("Content-Type", "application/x-ndjson")
	}
	l.w.WriteHeader(http.StatusOK)
}

// resyncEventID is the server-sent event ID for the events of a snapshot, which have no
// cursor to use as their ID. It is deliberately not a valid cursor on any node, so a
// browser that reconnects with it gets a resync. Without an ID on these events, the
// browser would resume from the last ID that it received, which is a cursor older than
// the snapshot.
const resyncEventID = "0-0"

// line writes v as one line or event; event and id apply only to server-sent events.
// Like flush, it returns errors as errStreamed.
func (l *lineStream) line(event, id string, v any) error {
	l.begin()
	if l.sse {
		if id != "" {
			fmt.Fprintf(l.buf, "id: %s\n", id)
		}
		fmt.Fprintf(l.buf, "event: %s\ndata: ", event)
	}
	err := jsonLine(l.buf, v)
	if err == nil && l.sse {
		err = l.buf.WriteByte('\n')
	}
	return streamed(err)
}

func (l *lineStream) flush() error {
	l.begin()
	if err := l.buf.Flush(); err != nil {
		return errStreamed{err}
	}
	l.renewDeadline()
	return streamed(l.rc.Flush())
}

// fail ends the stream with err. If the response has started, it writes err as a final
// line.
func (l *lineStream) fail(err error) error {
	if !l.begun {
		return err
	}
	if l.line("error", "", errorBody(errorClasses[classify(err)].code, err.Error())) == nil {
		_ = l.flush() // the client may be gone
	}
	return errStreamed{err}
}

// writeLines writes each item as a JSON line, followed by the consistency token as an
// HTTP trailer.
func writeLines[T any](w http.ResponseWriter, timeout time.Duration, token *client.Token, items iter.Seq2[T, error]) error {
	out := newLineStream(w, timeout, false)
	defer func() { setTokenTrailer(w, token) }()
	for item, err := range items {
		if err != nil {
			return out.fail(err)
		}
		if err := out.line("", "", item); err != nil {
			return err
		}
	}
	return out.flush()
}

// watchKeys streams events until the client disconnects, the server shuts down or the
// watch fails. An error is reported as a final line.
func (s *Server) watchKeys(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	prefix := q.string("prefix")
	o := client.WatchOptions{From: client.Cursor(q.string("from")), UpdatesOnly: q.bool("updates-only"), Exact: q.bool("exact"), NotMine: q.bool("not-mine")}
	var err error
	if o.Only, err = client.ParseEventSet(q.string("only")); err != nil {
		return err
	}
	if o.Types, err = client.ParseTypes(q.string("types")); err != nil {
		return err
	}
	if err := q.finish(); err != nil {
		return err
	}
	sse := accepts(r, "text/event-stream")
	if id := r.Header.Get("Last-Event-ID"); sse && id != "" {
		o.From = client.Cursor(id) // a reconnecting EventSource
	}
	release, err := s.admitWatch(overHTTP, r.RemoteAddr)
	if err != nil {
		return err
	}
	defer release()
	watch, err := s.Watch(ctx, &client.Call{Op: client.OpWatch, Keyspace: c.keyspace, Key: prefix, Watch: &o})
	if err != nil {
		return err
	}
	defer watch.Close()
	out := newLineStream(w, s.opts.WriteTimeout, sse)
	if err := out.flush(); err != nil {
		return err
	}
	return s.pump(ctx, out, watch, o.Exact)
}

type nextEvent struct {
	event client.Event
	err   error
}

// bytes returns the size of the values in the event.
func (n *nextEvent) bytes() int64 {
	size := len(n.event.Entry.Value)
	if n.event.Prev != nil {
		size += len(n.event.Prev.Value)
	}
	return int64(size)
}

// Limits on how far pump reads ahead of the client. Reading ahead lets it write a burst
// of events with one flush.
const (
	pumpAhead = 64
	pumpBytes = 512 << 10 // bytes of values; may be exceeded by two events
)

// pump copies events from the watch to the stream, and adds heartbeats. If the client
// is slow, pump stops reading and the keyspace coalesces the backlog. If the argument
// exact is true, pump never sends resyncEventID.
func (s *Server) pump(ctx context.Context, out *lineStream, watch client.Watch, exact bool) error {
	ctx, cancel := context.WithCancel(ctx)
	next := make(chan nextEvent, pumpAhead)
	var ahead atomic.Int64 // bytes of the events buffered in the channel next
	taken := make(chan struct{}, 1)
	done := make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		for {
			for ahead.Load() > pumpBytes {
				select {
				case <-taken:
				case <-ctx.Done():
					return
				}
			}
			ev, err := watch.Next(ctx)
			n := nextEvent{ev, err}
			ahead.Add(n.bytes())
			select {
			case next <- n:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	silence := time.NewTimer(s.opts.Heartbeat)
	defer silence.Stop()
	var cursor client.Cursor
	for {
		var ev client.Event
		select {
		case <-s.draining.Done():
			return out.fail(client.ErrDraining)
		case <-ctx.Done():
			return out.fail(ctx.Err())
		case <-silence.C:
			ev = client.Event{Type: client.EventHeartbeat, Cursor: cursor}
		case n := <-next:
			if n.err != nil {
				return out.fail(n.err)
			}
			ahead.Add(-n.bytes())
			wait.Notify(taken)
			ev = n.event
		}
		silence.Reset(s.opts.Heartbeat)
		switch ev.Type {
		case client.EventHeartbeat:
			ev.Cursor = cursor
		case client.EventResync:
			cursor = ""
		default:
			cursor = ev.Cursor
		}
		if ev.Type == client.EventPut {
			ev.Entry.Value = nonNil(ev.Entry.Value)
		}
		id := string(ev.Cursor)
		if id == "" && !exact {
			id = resyncEventID
		}
		if err := out.line(string(ev.Type), id, ev); err != nil {
			return err
		}
		s.metrics.events[overHTTP].Inc()
		if len(next) > 0 {
			continue
		}
		if err := out.flush(); err != nil {
			return err
		}
	}
}
