package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/stream"
	"github.com/meshkv/meshkv/internal/model/op"
)

const (
	// lingerTime is how long the server waits at shutdown for a client to disconnect. A
	// request that is already on its way then gets an error reply instead of a
	// connection reset.
	lingerTime = 500 * time.Millisecond
	// readBuffer is the size of a connection's read buffer.
	readBuffer = 64 << 10
	// maxPooledFrame is the size of the largest frame buffer that is returned to
	// framePool.
	maxPooledFrame = 64 << 10
)

var errClientGone = errors.New("the client disconnected")

// serveNative upgrades a request and serves the native protocol on its
// connection until that ends.
func (s *Server) serveNative(w http.ResponseWriter, r *http.Request) {
	if !strings.EqualFold(r.Header.Get("Upgrade"), wire.Protocol) {
		w.Header().Set("Upgrade", wire.Protocol)
		s.writeError(w, http.StatusUpgradeRequired, "bad_request", "this endpoint requires an HTTP upgrade to "+wire.Protocol+" (the native protocol)")
		return
	}
	if s.isDraining() {
		s.metrics.rejected(rejectDraining)
		s.fail(w, client.ErrDraining)
		return
	}
	if s.guard != nil {
		if err := s.guard.requireAnyPermission(); err != nil {
			s.fail(w, err)
			return
		}
	}
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.fail(w, fmt.Errorf("%w: this connection cannot be upgraded to the native protocol, which requires HTTP/1.1", client.ErrBadRequest))
		return
	}
	conn = nowait.Of(conn)
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.Context()))
	c := &nativeConn{
		server:     s,
		conn:       conn,
		bytes:      s.inflightShare(r.RemoteAddr),
		sender:     stream.NewSender(),
		cancel:     cancel,
		active:     make(map[uint64]*activeRequest),
		work:       make(chan *job, maxIdleWorkers),
		readerDone: make(chan struct{}),
	}
	s.mu.Lock()
	if s.isDraining() {
		s.mu.Unlock()
		return
	}
	s.native[c] = struct{}{}
	s.conns.Add(1)
	s.mu.Unlock()
	s.metrics.native.Inc()
	defer func() {
		s.metrics.native.Dec()
		s.mu.Lock()
		delete(s.native, c)
		s.mu.Unlock()
		s.conns.Done()
	}()
	conn.SetDeadline(time.Now().Add(s.opts.WriteTimeout))
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s: %d\r\n\r\n",
		wire.Protocol, wire.MaxInflightHeader, s.opts.MaxInflight); err != nil {
		return
	}
	conn.SetDeadline(time.Time{})
	err = c.run(ctx, rw.Reader)
	s.log.Debug("native connection ended", "peer", conn.RemoteAddr().String(), "err", err)
}

// A nativeConn is the server side of one native protocol connection. It has a reader
// goroutine that dispatches requests, a pool of workers that execute them, one
// goroutine per watch, and a sender. If a Get is the only request in flight, the reader
// executes it inline. Linearizable Gets that arrive together go to a getBatcher.
type nativeConn struct {
	server        *Server
	conn          net.Conn
	bytes         fairshare.Share // of MaxInflightBytes
	sender        *stream.Sender
	cancel        context.CancelCauseFunc // cancels all requests and watches
	work          chan *job               // hands jobs to idle workers
	in            *bufio.Reader           // owned by the current reader goroutine
	gets          getBatcher              // owned by the current reader goroutine
	noInlineUntil time.Time               // owned by the reader; after a slow Get, it passes Gets to workers until this time
	readerDone    chan struct{}           // closed when reading has stopped permanently
	err           error                   // why reading stopped; set before readerDone is closed
	wg            sync.WaitGroup

	mu        sync.Mutex // protects the fields below
	active    map[uint64]*activeRequest
	notifiers map[*staleNotifier]struct{} // of the open watches; nil before the first
	inflight  int                         // requests being executed, excluding watches
	replies   int                         // requests whose reply has not been queued yet
	idle      int                         // number of idle workers
	draining  bool                        // new requests are rejected
	quiet     chan struct{}
}

// An activeRequest is a request or watch that the client can cancel.
type activeRequest struct {
	cancel context.CancelCauseFunc
	credit *credit // nil unless the request is a watch
	waits  bool    // the request may block for long, so shutdown cancels it instead of waiting
}

// maxIdleWorkers limits the idle workers of one connection. Reusing a worker is cheaper
// than starting one, because a new goroutine has to grow and copy its stack during its
// first call.
const maxIdleWorkers = 256

// A job is one decoded request and its bookkeeping.
type job struct {
	head    wire.Head
	call    client.Call
	invalid error   // set if the request is well-formed but invalid
	frame   *[]byte // buffer that j.call points into; returned to framePool afterwards
	bytes   int64   // size counted against MaxInflightBytes
	arrived time.Time
	last    bool // no further input was buffered when the request was read

	ctx    context.Context         // context of the call
	cancel context.CancelCauseFunc // cancels ctx; nil if the request ID was already in use
}

// deadline returns when the request times out, if it has a timeout.
func (j *job) deadline() (time.Time, bool) { return j.arrived.Add(j.head.Timeout), j.head.Timeout > 0 }

var framePool = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

func putFrame(f *[]byte) {
	if cap(*f) <= maxPooledFrame {
		framePool.Put(f)
	}
}

// run serves the connection until it fails, is drained, or the client disconnects. It
// waits for all of the connection's goroutines.
func (c *nativeConn) run(ctx context.Context, r io.Reader) error {
	defer c.wg.Wait()
	c.wg.Go(func() {
		err := c.sender.Run(c.conn, c.server.opts.WriteTimeout)
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			c.server.metrics.rejected(rejectSlow)
		}
		c.sender.Close(err)
		c.conn.Close() // unblocks the reader
	})
	c.gets = getBatcher{conn: c, ctx: ctx, in: r}
	c.in = bufio.NewReaderSize(&c.gets, readBuffer)
	c.readLoop(ctx)
	<-c.readerDone
	if errors.Is(c.err, wire.ErrFrame) {
		c.server.metrics.rejected(rejectFrame)
		c.server.log.Debug("closing a native protocol connection: the client sent no valid frame", "peer", c.conn.RemoteAddr().String(), "err", c.err)
	}
	return c.err
}

// readLoop reads requests until another goroutine takes over or the connection fails.
// On failure it cancels the requests in flight.
func (c *nativeConn) readLoop(ctx context.Context) {
	err := c.read(ctx)
	if err == errReaderReplaced {
		return
	}
	c.gets.flush()
	c.err = err
	close(c.readerDone)
	c.cancel(errClientGone)
	c.sender.Close(errClientGone)
	c.conn.Close()
}

// errReaderReplaced means that another goroutine has taken over reading.
var errReaderReplaced = errors.New("another goroutine took over reading")

// inlineTimeout is how long the reader may spend on an inline request before another
// goroutine takes over reading.
const inlineTimeout = 20 * time.Millisecond

// If a Get that the reader goroutine executes itself takes longer than slowRead, the
// reader passes Gets to workers for inlineCooldown. Otherwise all later requests, even
// reads from memory, would wait behind each slow Get.
const slowRead, inlineCooldown = 2 * time.Millisecond, 100 * time.Millisecond

// executeInline executes the connection's only request on the reader goroutine. That
// saves waking a worker, which takes about as long as a typical read of a strong
// keyspace. If the request takes longer than inlineTimeout, a new goroutine takes over
// reading.
func (c *nativeConn) executeInline(ctx context.Context, j *job) error {
	next := time.AfterFunc(inlineTimeout, func() {
		c.wg.Add(1) // safe, because run waits for readerDone before it calls Wait
		defer c.wg.Done()
		c.noInlineUntil = time.Now().Add(inlineCooldown)
		c.readLoop(ctx)
	})
	err := c.execute(ctx, j)
	if !next.Stop() {
		return errReaderReplaced
	}
	if now := time.Now(); now.Sub(j.arrived) > slowRead {
		c.noInlineUntil = now.Add(inlineCooldown)
	}
	return err
}

// read decodes and dispatches requests until the connection fails.
func (c *nativeConn) read(ctx context.Context) error {
	r := c.in
	frame := framePool.Get().(*[]byte)
	defer func() { putFrame(frame) }()
	for {
		if r.Buffered() == 0 {
			if err := c.conn.SetReadDeadline(time.Now().Add(c.server.opts.IdleTimeout)); err != nil {
				return err
			}
		}
		payload, err := wire.ReadFrame(r, *frame, wire.MaxRequest)
		if err != nil {
			if err == io.EOF {
				return nil
			}
			return err
		}
		*frame = payload
		j := &job{arrived: time.Now(), bytes: int64(len(payload)), last: r.Buffered() == 0}
		j.head, err = j.call.ReadRequest(payload)
		if err != nil && !errors.Is(err, client.ErrBadRequest) {
			return err
		}
		if j.invalid = err; j.call.Value != nil || j.call.Steps != nil {
			j.frame = frame // the call's values alias the frame
		}
		if err := c.dispatch(ctx, j); err != nil {
			return err
		}
		if j.frame != nil {
			frame = framePool.Get().(*[]byte)
		}
	}
}

// dispatch handles control requests and quick reads directly, and passes other requests
// to a worker. An error closes the connection.
func (c *nativeConn) dispatch(ctx context.Context, j *job) error {
	switch j.head.Type {
	case wire.Ping:
		return c.sendEmpty(ctx, j.head.ID, wire.Done)
	case wire.Cancel:
		c.mu.Lock()
		if a := c.active[j.head.ID]; a != nil {
			a.cancel(context.Canceled)
		}
		c.mu.Unlock()
		return nil
	case wire.Credit:
		c.mu.Lock()
		if a := c.active[j.head.ID]; a != nil && a.credit != nil {
			a.credit.grant(j.head.Credit)
		}
		c.mu.Unlock()
		return nil
	}
	c.mu.Lock()
	if c.draining {
		c.mu.Unlock()
		c.server.metrics.rejected(rejectDraining)
		return c.reject(ctx, j, client.ErrDraining)
	}
	if j.invalid != nil {
		c.mu.Unlock()
		return c.reject(ctx, j, j.invalid)
	}
	if j.call.Op == client.OpWatch {
		return c.startWatch(ctx, j) // releases c.mu
	}
	if c.inflight >= c.server.opts.MaxInflight {
		c.mu.Unlock()
		c.server.metrics.rejected(rejectInflight)
		return c.reject(ctx, j, errTooManyRequests)
	}
	if !c.bytes.Acquire(j.bytes) {
		c.mu.Unlock()
		c.server.metrics.rejected(rejectInflight)
		return c.reject(ctx, j, errTooManyInflight)
	}
	c.inflight++
	c.replies++
	if j.call.Op == client.OpGet { // a read from memory needs no worker, deadline or cancellation
		c.mu.Unlock()
		reply, err := c.server.Call(op.NonBlocking, &j.call)
		if err != op.ErrWouldBlock {
			return c.sendReply(ctx, j, &reply, err)
		}
		c.mu.Lock()
		// A lone Get is faster without a batch. One whose ID is in use fails below.
		if from, ok := reply.Document.(strongReader); ok && c.active[j.head.ID] == nil && (!j.last || len(c.gets.batches) > 0) {
			c.admit(ctx, j, false)
			c.mu.Unlock()
			c.gets.add(from, j)
			return nil
		}
	}
	c.admit(ctx, j, true)
	if j.last && j.frame == nil && c.inflight == 1 && j.call.Op == client.OpGet && j.arrived.After(c.noInlineUntil) {
		c.mu.Unlock()
		return c.executeInline(ctx, j)
	}
	idle := c.idle > 0
	if idle {
		c.idle--
	}
	c.mu.Unlock()
	if idle {
		c.work <- j // never blocks, because an idle worker was reserved above
		return nil
	}
	c.wg.Go(func() { c.worker(ctx, j) })
	return nil
}

// worker executes j and then waits for further jobs. It exits if the connection has
// enough idle workers.
func (c *nativeConn) worker(ctx context.Context, j *job) {
	for {
		c.execute(ctx, j) // ignore the error: a failed sender also stops the reader
		c.mu.Lock()
		if c.idle >= maxIdleWorkers {
			c.mu.Unlock()
			return
		}
		c.idle++
		c.mu.Unlock()
		select {
		case j = <-c.work:
		case <-c.readerDone:
			c.discardPendingJob()
			return
		}
	}
}

// discardPendingJob releases a queued job that no worker will execute.
//
// The reader may queue a job for an idle worker and then stop. The worker then finds
// both the job and readerDone ready, and its select may choose readerDone. Discarding
// one job per exiting worker is enough, because dispatch reserves an idle worker for
// each job that it queues, and queues nothing after readerDone is closed.
func (c *nativeConn) discardPendingJob() {
	select {
	case j := <-c.work:
		c.dismiss(j)
		c.finish(j)
		c.replied(1)
	default:
	}
}

// finish releases a job's resources. It must run before the reply is queued: as soon as
// the client has the reply it may send another request, which must not be rejected for
// exceeding MaxInflight. finish reports whether this appears to be the connection's
// only pending reply.
func (c *nativeConn) finish(j *job) (alone bool) {
	if j.frame != nil {
		putFrame(j.frame)
	}
	c.bytes.Add(-j.bytes)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inflight--
	return j.last && c.replies == 1
}

// replied records that n replies have been queued.
func (c *nativeConn) replied(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replies -= n
	c.signalQuiet()
}

// signalQuiet wakes drain if nothing is in flight. c.mu must be held.
func (c *nativeConn) signalQuiet() {
	if c.quiet != nil && c.replies == 0 && len(c.active) == 0 {
		close(c.quiet)
		c.quiet = nil
	}
}

// sendEmpty queues a reply without fields.
func (c *nativeConn) sendEmpty(ctx context.Context, id uint64, t wire.ReplyType) error {
	_, err := c.sender.Send(ctx, false, func(b []byte) []byte { return wire.AppendWord(b, id, t) })
	return err
}

// fail queues an error reply.
func (c *nativeConn) fail(ctx context.Context, id uint64, err error) error {
	_, err = c.sender.Send(ctx, false, func(b []byte) []byte { return appendFailure(b, id, err, nil) })
	return err
}

// reject records and replies to a request that is not executed.
func (c *nativeConn) reject(ctx context.Context, j *job, err error) error {
	c.server.served(overNative, operationOf(j.call.Op), j.call.Keyspace, nil, err, time.Since(j.arrived))
	return c.fail(ctx, j.head.ID, err)
}

// appendFailure appends the error reply for err. If call is not nil, the reply includes
// its consistency token.
func appendFailure(b []byte, id uint64, err error, call *client.Call) []byte {
	f := wire.Failure{Code: errorClasses[classify(err)].code, Message: err.Error(), Detail: client.Detail(err)}
	if c := writeConcernOf(err); c != nil {
		f.Acked, f.Want = uint64(c.Acked), uint64(c.Want)
	}
	if call != nil {
		f.Token = string(call.Token())
	}
	return wire.AppendFailure(b, id, &f)
}

// register makes a request cancelable, and reports false if its ID is already in use.
// c.mu must be held.
func (c *nativeConn) register(id uint64, a *activeRequest) bool {
	if c.active[id] != nil {
		return false
	}
	c.active[id] = a
	return true
}

func (c *nativeConn) unregister(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.active, id)
	c.signalQuiet()
}

// drain rejects new requests, cancels watches and blocked calls, waits for the other
// requests in flight until ctx is done, and closes the connection.
func (c *nativeConn) drain(ctx context.Context) {
	defer c.conn.Close()
	c.mu.Lock()
	c.draining = true
	for _, a := range c.active {
		if a.credit != nil || a.waits {
			a.cancel(client.ErrDraining)
		}
	}
	var quiet chan struct{}
	if c.replies > 0 || len(c.active) > 0 {
		if c.quiet == nil {
			c.quiet = make(chan struct{})
		}
		quiet = c.quiet
	}
	c.mu.Unlock()
	if c.sendEmpty(ctx, 0, wire.Draining) != nil {
		return
	}
	if quiet != nil {
		select {
		case <-quiet:
		case <-c.readerDone:
		case <-ctx.Done():
			c.cancel(client.ErrDraining)
			return
		}
	}
	c.sender.Flush(ctx)
	linger := time.NewTimer(lingerTime)
	defer linger.Stop()
	select {
	case <-linger.C:
	case <-c.readerDone:
	case <-ctx.Done():
	}
}

var errTooManyRequests = fmt.Errorf("%w: the connection has reached its limit of requests in flight; wait for replies before sending more", client.ErrOverloaded)
