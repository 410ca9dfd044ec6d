package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client/wire"
	streams "github.com/meshkv/meshkv/internal/base/stream"
)

// errNotSent and errLost report that the connection failed before or after a request
// was sent.
var (
	errNotSent = errors.New("connection broke before the request was sent")
	errLost    = errors.New("connection broke before the node replied")
)

// A conn is one native protocol connection to a node. It does not reconnect: when it
// fails, all of its calls and streams fail, and the Client replaces it.
type conn struct {
	net      net.Conn
	reader   *bufio.Reader
	in       coder // reused decoder; owned by the read goroutine
	sender   *streams.Sender
	slots    chan struct{}        // semaphore that limits calls in flight
	failed   chan struct{}        // closed when the connection has failed
	draining chan struct{}        // closed when the node announces that it is shutting down
	addr     string               // as in Client.addrs
	outages  chan []*Call         // capacity 1; the probes for the next search for another node; see failover.go
	move     atomic.Pointer[move] // what such a search has found, or nil
	// member is the node's name if its TLS certificate shows that it is not a server.
	// It is empty for a server, and without TLS.
	member string
	// created is the base time for lastReceived. Durations since it use the monotonic
	// clock, so steps of the wall clock do not affect them.
	created      time.Time
	lastReceived atomic.Int64 // arrival of the last frame, in nanoseconds since created
	// callPool holds reusable remoteCalls. It is not global, because a remoteCall
	// contains a channel, and tests cannot share channels between testing/synctest
	// bubbles.
	callPool sync.Pool

	mu      sync.Mutex // protects the fields below
	err     error      // why the connection failed
	drained bool       // whether the draining channel has been closed
	lastID  uint64
	calls   map[uint64]*remoteCall
	streams map[uint64]*stream
}

// A remoteCall is a request that awaits its reply. If the done channel is nil, the
// caller has abandoned the call. An abandoned call still occupies its place in
// conn.slots until the node replies.
type remoteCall struct {
	answer rawReply
	lost   error         // set if no reply will arrive
	done   chan struct{} // signaled once, when answer or lost is set
}

func newConn(nc net.Conn, r *bufio.Reader, inflight int) *conn {
	return &conn{
		net:      nc,
		reader:   r,
		sender:   streams.NewSender(),
		slots:    make(chan struct{}, inflight),
		failed:   make(chan struct{}),
		draining: make(chan struct{}),
		outages:  make(chan []*Call, 1),
		calls:    make(map[uint64]*remoteCall),
		streams:  make(map[uint64]*stream),
		created:  time.Now(),
		callPool: sync.Pool{New: func() any { return &remoteCall{done: make(chan struct{}, 1)} }},
	}
}

// fail closes the connection and fails its calls and streams. Only the first error is
// recorded.
func (cn *conn) fail(err error) {
	cn.mu.Lock()
	if cn.err != nil {
		cn.mu.Unlock()
		return
	}
	cn.err = err
	close(cn.failed)
	calls, streams := cn.calls, cn.streams
	cn.calls, cn.streams = nil, nil
	cn.mu.Unlock()
	cn.sender.Close(err)
	cn.net.Close()
	for _, c := range calls {
		if c.done == nil {
			continue
		}
		c.lost = errLost
		c.done <- struct{}{}
	}
	for _, s := range streams {
		s.end(errLost)
	}
}

// keepAlive pings the node when the connection is idle, and fails the connection after
// three intervals without a frame.
func (cn *conn) keepAlive(closed <-chan struct{}, interval time.Duration) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-closed:
			cn.fail(ErrClosed)
			return
		case <-cn.failed:
			return
		case <-ticker.C:
			switch silent := time.Since(cn.created) - time.Duration(cn.lastReceived.Load()); {
			case silent > 3*interval:
				cn.fail(fmt.Errorf("%w: the node sent no response for %s, so the client closed the connection", ErrUnavailable, silent.Round(time.Second)))
				return
			case silent > interval/2:
				// If the send buffer is full, the ping is dropped. That is harmless,
				// because replies to the queued requests also prove that the node is
				// alive.
				cn.trySend(wire.Head{Type: wire.Ping})
			}
		}
	}
}

// read delivers replies until the connection fails.
func (cn *conn) read() {
	buf := make([]byte, 0, 4<<10)
	for {
		payload, err := wire.ReadFrame(cn.reader, buf, wire.MaxReply)
		if err != nil {
			cn.fail(err)
			return
		}
		if cap(payload) <= 256<<10 {
			buf = payload
		}
		cn.lastReceived.Store(int64(time.Since(cn.created)))
		if err := cn.deliver(payload); err != nil {
			cn.fail(err)
			return
		}
		cn.hangUpIfDrained()
	}
}

// trySend queues a control frame without blocking, and reports whether there was space
// for it.
func (cn *conn) trySend(h wire.Head) bool {
	return cn.sender.TrySend(func(b []byte) []byte { return wire.AppendSignal(b, h) })
}

// deliver decodes a reply and passes it to the waiting call or stream. It returns an
// error only if the reply is malformed.
func (cn *conn) deliver(payload []byte) error {
	d := &cn.in
	*d = newDecoder(payload)
	defer func() { *d = coder{} }() // do not retain the payload while idle
	id, t, left := d.ReplyHead()
	if d.left = left; d.Err() != nil {
		return d.Err()
	}
	cn.mu.Lock()
	if t == wire.Draining && !cn.drained {
		cn.drained = true
		close(cn.draining)
	}
	s, c := cn.streams[id], cn.calls[id]
	delete(cn.calls, id)
	if s != nil && t == wire.Error {
		delete(cn.streams, id)
	}
	cn.mu.Unlock()
	switch {
	case c != nil && c.done == nil:
		<-cn.slots
	case c != nil:
		err := c.answer.read(d, t)
		if err != nil {
			c.lost = errLost
		}
		c.done <- struct{}{}
		return err
	case s != nil:
		return s.deliver(d, t, len(payload)+wire.HeaderBytes)
	case t == wire.Happened:
		// This event is for a watch that the client has already closed. The Cancel that
		// it sent then may have been dropped, so send another.
		cn.trySend(wire.Head{ID: id, Type: wire.Cancel})
	}
	return nil
}

// hangUpIfDrained closes the connection if the node is shutting down and no calls or
// streams remain.
func (cn *conn) hangUpIfDrained() {
	cn.mu.Lock()
	over := cn.drained && cn.err == nil && len(cn.calls) == 0 && len(cn.streams) == 0
	cn.mu.Unlock()
	if over {
		cn.fail(ErrDraining)
	}
}

// call sends a request, waits for the reply and stores it in *a. The error is
// errNotSent, errLost, ctx.Err(), or an encoding error. The result sent is true if the
// request may have reached the node.
func (cn *conn) call(ctx context.Context, call *Call, timeout time.Duration, a *rawReply) (sent bool, err error) {
	select {
	case cn.slots <- struct{}{}:
	case <-cn.failed:
		return false, errNotSent
	case <-ctx.Done():
		return false, ctx.Err()
	}
	c := cn.callPool.Get().(*remoteCall)
	cn.mu.Lock()
	if cn.err != nil || cn.drained {
		cn.mu.Unlock()
		<-cn.slots
		cn.callPool.Put(c)
		return false, errNotSent
	}
	cn.lastID++
	id := cn.lastID
	alone := len(cn.calls) == 0
	cn.calls[id] = c
	cn.mu.Unlock()
	if err := cn.send(ctx, call, wire.Head{ID: id, Timeout: timeout}, alone); err != nil {
		cn.withdraw(id, c, nil)
		<-cn.slots
		cn.hangUpIfDrained()
		return false, err
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		if cn.withdraw(id, c, &remoteCall{}) {
			cn.trySend(wire.Head{ID: id, Type: wire.Cancel})
			return true, ctx.Err()
		}
		// The reply arrived just as ctx ended. Use it.
	}
	<-cn.slots
	*a, err = c.answer, c.lost
	c.answer, c.lost = rawReply{}, nil
	cn.callPool.Put(c)
	return true, err
}

// send queues a request. The error is errNotSent, ctx.Err(), or an encoding error.
func (cn *conn) send(ctx context.Context, call *Call, h wire.Head, alone bool) error {
	var encodeErr error
	_, err := cn.sender.Send(ctx, alone, func(b []byte) []byte {
		b, encodeErr = call.AppendRequest(b, h)
		return b
	})
	switch {
	case encodeErr != nil:
		return encodeErr
	case err != nil && ctx.Err() == nil:
		return errNotSent
	}
	return err
}

// withdraw removes c from the pending calls and returns true. If instead is not nil, it
// takes c's place, so that the node's late reply is still recognized. If another
// goroutine is already delivering c's outcome, withdraw waits for that and returns
// false.
func (cn *conn) withdraw(id uint64, c, instead *remoteCall) bool {
	cn.mu.Lock()
	mine := cn.calls[id] == c
	if mine {
		if delete(cn.calls, id); instead != nil {
			cn.calls[id] = instead
		}
	}
	cn.mu.Unlock()
	if !mine {
		<-c.done
	}
	return mine
}

// open starts a watch. The node's first reply, Opened or an error, is delivered to the
// returned stream.
func (cn *conn) open(ctx context.Context, call *Call, window int) (*stream, error) {
	s := &stream{conn: cn, window: window, ready: make(chan struct{}, 1)}
	cn.mu.Lock()
	if cn.err != nil || cn.drained {
		cn.mu.Unlock()
		return nil, errNotSent
	}
	cn.lastID++
	s.id = cn.lastID
	cn.streams[s.id] = s
	cn.mu.Unlock()
	if err := cn.send(ctx, call, wire.Head{ID: s.id, Credit: uint64(window)}, false); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}
