package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/api"
)

const (
	// initialReadBuffer is the size of a connection's read buffer, unless a long
	// command needs more.
	initialReadBuffer = 16 << 10
	// maxCommand limits the size of one command. It also limits values in a strong
	// keyspace.
	maxCommand = 1 << 20
	// flushThreshold is how many bytes of replies may be buffered before they are
	// written, even though more pipelined commands are waiting. One reply may be
	// larger.
	flushThreshold = 64 << 10
	// handshakeTimeout limits the TLS handshake.
	handshakeTimeout = 10 * time.Second
	// shutdownWriteTimeout is how long a client has to read its last replies when the
	// server stops.
	shutdownWriteTimeout = 2 * time.Second
)

// A conn is one client connection. Except for the fields below mu, it is owned by the
// goroutine that runs serve.
type conn struct {
	server  *Server
	net     net.Conn
	abort   context.CancelCauseFunc // cancels the calls in progress
	id      int64
	since   time.Time
	api     *api.Server // the node's API, restricted to this client's permissions
	visit   api.Visit
	name    string // set by CLIENT SETNAME
	library string
	version string
	quit    bool

	authenticated bool // the client has had a permission at some point

	db        int             // selected database number; -1 if selected by keyspace name
	keyspace  string          // keyspace of the selected database
	declared  bool            // the selected database is declared strong
	getCall   client.Call     // reused by get, so that a read from memory allocates no Call
	writeCall client.Call     // reused by callWrite
	calls     context.Context // parent context of all calls; canceled by abort
	ctx       context.Context // cached context for calls; see the method context
	mergedCtx context.Context // ctx, marked with op.WithMerged
	merging   bool            // the current call is an update of merged SETs
	cancel    context.CancelFunc
	deadline  time.Time // deadline of ctx

	sets         batch  // consecutive SETs that have not been applied yet
	deferredSets uint64 // number of deferSet calls so far

	input    *input
	in       []byte    // input that has not been executed yet
	received time.Time // when the latest input arrived
	args     [][]byte
	out      reply
	flushDue bool // a reply in out acknowledges a write; see op.WithDeferredFlush
	replies  replyMode
	outage   outage
	written  lastWrite
	tracking *tracking    // nil unless CLIENT TRACKING is on
	held     stripeSet    // key locks that the running EXEC already holds
	txn      *transaction // nil outside MULTI
	watched  watchList

	ending atomic.Bool
	subs   subscriptions

	mu          iomutex.Mutex // held while writing to net; protects the fields below
	deadlineSet time.Time     // when the write deadline was last set
}

func newConn(s *Server, nc net.Conn, id int64) *conn {
	c := &conn{server: s, net: nc, id: id, since: time.Now(), cancel: func() {}}
	c.calls, c.abort = context.WithCancelCause(op.WithDeferredFlush(context.Background()))
	c.input = newInput(nc, s.readAhead.Share(nc.RemoteAddr().String(), maxTotalReadAhead), func() {
		if !c.ending.Load() { // the client is still writing its pipeline, and may read afterward
			nc.SetWriteDeadline(time.Now().Add(s.opts.WriteTimeout * 3 / 2))
		}
	})
	c.selectKeyspace(s.opts.Keyspace, 0)
	return c
}

// end makes the connection close after its current batch. It takes no lock, because a
// write may be blocked.
func (c *conn) end() {
	c.ending.Store(true)
	c.net.SetReadDeadline(time.Unix(1, 0))
	c.net.SetWriteDeadline(time.Now().Add(shutdownWriteTimeout))
}

// serve executes the client's commands until it disconnects or the server stops.
func (c *conn) serve() {
	defer func() {
		c.net.Close() // unblocks the writes of notifications
		c.input.close()
		c.subs.close()
		c.stopTracking()
		c.cancel()
		c.abort(nil)
	}()
	if !c.handshake() {
		return
	}
	c.in = make([]byte, 0, initialReadBuffer)
	for !c.quit && !c.ending.Load() {
		if err := c.receive(); err != nil {
			if errors.As(err, new(protocolError)) {
				c.out.fail("ERR", err.Error())
				c.flush()
				c.discardInput()
			}
			return
		}
		if err := c.batch(); err != nil {
			if errors.As(err, new(protocolError)) {
				c.discardInput()
			}
			if errors.Is(err, os.ErrDeadlineExceeded) && !c.ending.Load() {
				c.warn("closed a Redis connection whose client does not read its replies; if it sends a long pipeline, split it")
			}
			c.server.opts.Logger.Debug("redis connection ended", "peer", c.net.RemoteAddr().String(), "err", err)
			return
		}
	}
}

// discardInput lets a client finish sending after a protocol error, unless the server stops.
func (c *conn) discardInput() {
	unread.Discard(c.input, func(deadline time.Time) error {
		if c.ending.Load() {
			return client.ErrDraining
		}
		return c.net.SetReadDeadline(deadline)
	})
}

// handshake completes the TLS handshake, if there is one, and identifies the client. It
// reports whether it succeeded.
func (c *conn) handshake() bool {
	c.visit = api.Visit{Local: c.net.LocalAddr(), Remote: c.net.RemoteAddr()}
	if t, ok := c.net.(*tls.Conn); ok {
		ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
		defer cancel()
		if err := t.HandshakeContext(ctx); err != nil {
			c.server.opts.Logger.Debug("redis TLS handshake failed", "peer", c.net.RemoteAddr().String(), "err", err)
			return false
		}
		state := t.ConnectionState()
		c.visit.TLS = &state
	}
	c.api = c.server.api.For(c.visit)
	c.authenticated = c.api.HasAnyPermission()
	return true
}

// receive reads more input into c.in.
func (c *conn) receive() error {
	if len(c.in) == cap(c.in) {
		if len(c.in) >= maxCommand {
			return errLongCommand
		}
		if c.api.RequireAnyPermission() != nil { // require AUTH before accepting a long command, which is costly because it is parsed again after every read
			return protocolError(fmt.Sprintf("a command has at most %d bytes before AUTH; authenticate first", initialReadBuffer))
		}
		grown := make([]byte, len(c.in), 2*cap(c.in))
		copy(grown, c.in)
		c.in = grown
	}
	// Yield first, so that the next command has time to arrive. Reading too early costs
	// three system calls: a read that finds nothing, a wait, and a second read.
	runtime.Gosched()
	n, err := c.input.Read(c.in[len(c.in):cap(c.in)])
	c.in = c.in[:len(c.in)+n]
	if n > 0 {
		return nil // handle the data first; if there was an error, the next read returns it again
	}
	return err
}

// batch executes the complete commands in c.in and writes their replies.
func (c *conn) batch() error {
	c.received = time.Now()
	if c.tracking != nil {
		c.tracking.out.hold(true)
	}
	rest := c.in
	keyspace, strong := "", false // saves a lookup of the mode for each command
	for len(rest) > 0 && !c.quit {
		args, left, err := nextCommand(rest, c.args)
		if err != nil {
			c.flushSets()
			c.out.fail("ERR", err.Error())
			return errors.Join(err, c.flush())
		}
		if len(left) == len(rest) {
			break
		}
		c.outage.advance(len(rest) - len(left))
		c.args, rest = args, left
		if keyspace != c.keyspace {
			keyspace, strong = c.keyspace, c.strong()
		}
		switch {
		case len(args) == 0:
		case !c.mayWait(args[0], strong):
			c.dispatch(args)
		default:
			c.flushSets()
			if err := c.writeReplies(); err != nil { // do not delay the replies that are known
				return err
			}
			c.dispatchWaiting(args, len(rest))
		}
		if len(c.out.b) > flushThreshold {
			if err := c.flush(); err != nil {
				return err
			}
		}
	}
	c.flushSets()
	clear(c.args[:cap(c.args)])
	if len(rest) == 0 && cap(c.in) > initialReadBuffer {
		c.in = make([]byte, 0, initialReadBuffer)
	} else {
		c.in = c.in[:copy(c.in[:cap(c.in)], rest)]
	}
	err := c.flush()
	if c.tracking != nil {
		c.tracking.out.hold(false)
	}
	return err
}

// flush writes the buffered replies, followed by the pending invalidations.
func (c *conn) flush() error {
	if c.tracking != nil {
		c.tracking.out.appendTo(&c.out)
	}
	return c.writeReplies()
}

// writeReplies writes the buffered replies, once the writes that they acknowledge would survive a crash.
func (c *conn) writeReplies() error {
	if len(c.out.b) == 0 {
		return nil
	}
	if c.flushDue {
		if err := c.server.api.Flush(); err != nil {
			return err
		}
		c.flushDue = false
	}
	if c.authenticated { // buffer no input for unauthenticated clients
		c.input.beginWait()
		defer c.input.endWait()
	}
	err := c.write(c.out.b)
	if c.out.b = c.out.b[:0]; cap(c.out.b) > 2*flushThreshold {
		c.out.b = nil
	}
	return err
}

// write sends b to the client. It is safe for concurrent use.
func (c *conn) write(b []byte) error {
	defer c.server.api.UnreadReplies().Hold(c.net, len(b)).Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	// Renew the deadline only once per half timeout, because setting it costs as much
	// as sending a small reply.
	if now, timeout := time.Now(), c.server.opts.WriteTimeout; now.Sub(c.deadlineSet) > timeout/2 && !c.ending.Load() {
		c.deadlineSet = now
		c.net.SetWriteDeadline(now.Add(timeout + timeout/2))
	}
	_, err := c.net.Write(b)
	return err
}

// context returns the context for the next call. Consecutive calls share one context,
// which is replaced when less than Options.Timeout remains until its deadline. A call
// therefore has between one and two times Options.Timeout to finish.
func (c *conn) context() context.Context {
	timeout := c.server.opts.Timeout
	if now := time.Now(); c.deadline.Sub(now) < timeout {
		c.cancel()
		c.deadline = now.Add(2 * timeout)
		c.ctx, c.cancel = context.WithDeadline(c.calls, c.deadline)
		c.mergedCtx = op.WithMerged(c.ctx)
	}
	if c.merging {
		return c.mergedCtx
	}
	return c.ctx
}

func (c *conn) share(p stripeSet)   { c.server.locks.share(p &^ c.held) }
func (c *conn) unshare(p stripeSet) { c.server.locks.unshare(p &^ c.held) }

// lock runs f with the given stripes locked exclusively, which makes f atomic with
// respect to other clients of this server.
func (c *conn) lock(p stripeSet, f func() error) error {
	p &^= c.held
	c.server.locks.lock(p)
	defer c.server.locks.unlock(p)
	return f()
}
