package client

import (
	"context"
	"sync"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A stream is the part of a watch that runs on one connection. It queues the events
// that the node sends. Flow control is credit-based: the node sends only as many bytes
// as the client has granted.
type stream struct {
	conn   *conn
	id     uint64
	window int           // flow-control window in bytes
	ready  chan struct{} // signaled when queue or err changes

	mu     sync.Mutex // protects the fields below
	opened bool
	table  string // the ID of the placement table, if the node has named one
	queue  []queuedEvent
	err    error // why the stream ended; returned once queue is empty

	owed int // bytes consumed but not yet granted to the node as new credit; used only by the caller of next
}

type queuedEvent struct {
	event Event
	bytes int
}

// deliver handles a reply frame of the given size. It returns an error only if the
// reply is malformed.
func (s *stream) deliver(d *coder, t wire.ReplyType, size int) error {
	var events []Event
	var ended error
	var table string
	switch t {
	case wire.Opened:
		if d.has(2) {
			_, table = d.Str(), d.Str() // the first field is an empty consistency token
		}
	case wire.Error:
		f := d.Failure(d.left)
		ended = remoteError(&f)
	case wire.Happened:
		events, _ = readEvents(d)
	}
	if d.Err() != nil {
		return d.Err()
	}
	s.mu.Lock()
	if t == wire.Opened {
		s.opened, s.table = true, table
	}
	if ended != nil {
		s.err = ended
	}
	for i := range events {
		q := queuedEvent{event: events[i]}
		if i == len(events)-1 {
			q.bytes = size
		}
		s.queue = append(s.queue, q)
	}
	s.mu.Unlock()
	wait.Notify(s.ready)
	return nil
}

func (s *stream) end(err error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = err
	}
	s.mu.Unlock()
	wait.Notify(s.ready)
}

// ended reports whether the stream has failed and its queue is empty.
func (s *stream) ended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err != nil && len(s.queue) == 0
}

// awaitOpened returns once the node has accepted or refused the watch. table is the ID of the
// placement table that a strong keyspace belongs to. Nodes before version 0.6 name none.
func (s *stream) awaitOpened(ctx context.Context, closed <-chan struct{}) (table string, err error) {
	for {
		s.mu.Lock()
		opened, table, err := s.opened, s.table, s.err
		s.mu.Unlock()
		switch {
		case opened:
			wait.Notify(s.ready)
			return table, nil
		case err != nil:
			return "", err
		}
		if err := s.wait(ctx, closed); err != nil {
			return "", err
		}
	}
}

func (s *stream) wait(ctx context.Context, closed <-chan struct{}) error {
	select {
	case <-s.ready:
		return nil
	case <-closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// next returns the next event. It grants credit back to the node whenever half of the
// window has been consumed.
func (s *stream) next(ctx context.Context, closed <-chan struct{}) (Event, error) {
	for {
		s.mu.Lock()
		if len(s.queue) > 0 {
			q := s.queue[0]
			s.queue[0] = queuedEvent{}
			s.queue = s.queue[1:]
			if len(s.queue) == 0 {
				s.queue = nil
			}
			s.mu.Unlock()
			s.owed += q.bytes
			if s.owed >= s.window/2 {
				// If the send buffer is full, the grant is retried with the next event.
				// If the connection has failed, no grant is needed.
				if s.conn.trySend(s.grant()) {
					s.owed = 0
				}
			}
			return q.event, nil
		}
		err := s.err
		s.mu.Unlock()
		if err != nil {
			return Event{}, err
		}
		if s.owed > 0 && s.owed >= s.window/2 {
			grant := s.grant()
			if _, err := s.conn.sender.Send(ctx, false, func(b []byte) []byte { return wire.AppendSignal(b, grant) }); err == nil {
				s.owed = 0
			}
		}
		if err := s.wait(ctx, closed); err != nil {
			return Event{}, err
		}
	}
}

// grant returns a Credit frame for the bytes consumed since the last grant.
func (s *stream) grant() wire.Head {
	return wire.Head{ID: s.id, Type: wire.Credit, Credit: uint64(s.owed)}
}

// close removes the stream from its connection and asks the node to cancel the watch.
func (s *stream) close() {
	cn := s.conn
	cn.mu.Lock()
	_, open := cn.streams[s.id]
	delete(cn.streams, s.id)
	cn.mu.Unlock()
	if open {
		cn.trySend(wire.Head{ID: s.id, Type: wire.Cancel})
	}
	cn.hangUpIfDrained()
}
