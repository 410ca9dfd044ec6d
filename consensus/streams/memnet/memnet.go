// Package memnet is part of meshkv's engine; applications use packages node and client.
//
// It is an in-memory network for testing stream protocols. It can delay,
// block and partition traffic, and works under testing/synctest. It does not model
// packet loss: a stream either delivers everything in order or goes silent.
//
// Deprecated: meshkv no longer uses this package. It keeps working, but gets no new
// features.
package memnet

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// maxBuffered is how many bytes a stream buffers in one direction before writes block.
const maxBuffered = 1 << 20

// A Flow is one direction of all streams that the node Dialer opened to the node
// Acceptor. It is the data that the dialer writes or, if Reply is set, the data that
// the acceptor writes.
type Flow struct {
	Dialer, Acceptor string
	Reply            bool
}

// A Network connects nodes by their addresses, which may be any strings.
type Network struct {
	mu        sync.Mutex // protects the fields below
	changed   chan struct{}
	listeners map[string]*listener
	held      map[Flow]bool
	delay     map[Flow]time.Duration
	cut       map[[2]string]bool // partitioned (dialer, acceptor) pairs
	streams   map[*pipe]Flow     // the open pipes and the flow of each
}

// New returns an empty network.
func New() *Network {
	return &Network{
		changed: make(chan struct{}), listeners: make(map[string]*listener), held: make(map[Flow]bool),
		delay: make(map[Flow]time.Duration), cut: make(map[[2]string]bool), streams: make(map[*pipe]Flow),
	}
}

// update runs fn under the mutex and wakes all goroutines that wait for a change.
func (n *Network) update(fn func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fn()
	close(n.changed)
	n.changed = make(chan struct{})
}

// Hold buffers the data of f instead of delivering it, until Release is called.
func (n *Network) Hold(f Flow) { n.update(func() { n.held[f] = true }) }

// Release undoes Hold and delivers the buffered data.
func (n *Network) Release(f Flow) { n.update(func() { delete(n.held, f) }) }

// Delay sets the latency of later writes on f to d.
func (n *Network) Delay(f Flow, d time.Duration) { n.update(func() { n.delay[f] = d }) }

// Cut partitions dialer from acceptor. Existing streams permanently stop delivering
// data, without an error. New dials block until Heal is called.
func (n *Network) Cut(dialer, acceptor string) {
	n.update(func() {
		n.cut[[2]string{dialer, acceptor}] = true
		for p, f := range n.streams {
			if f.Dialer == dialer && f.Acceptor == acceptor {
				p.silent = true
				delete(n.streams, p)
			}
		}
	})
}

// Heal lets dialer open streams to acceptor again.
func (n *Network) Heal(dialer, acceptor string) {
	n.update(func() { delete(n.cut, [2]string{dialer, acceptor}) })
}

// Listen returns a listener for addr.
func (n *Network) Listen(addr string) (net.Listener, error) {
	l := &listener{network: n, addr: addr}
	var err error
	n.update(func() {
		if n.listeners[addr] != nil {
			err = fmt.Errorf("listen at %s: %w", addr, syscall.EADDRINUSE)
			return
		}
		n.listeners[addr] = l
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Dialer returns the dial function of the node with the given address.
func (n *Network) Dialer(from string) func(ctx context.Context, to string) (net.Conn, error) {
	return func(ctx context.Context, to string) (net.Conn, error) { return n.dial(ctx, from, to) }
}

func (n *Network) dial(ctx context.Context, from, to string) (net.Conn, error) {
	for {
		n.mu.Lock()
		changed := n.changed
		if !n.cut[[2]string{from, to}] {
			defer n.mu.Unlock()
			l := n.listeners[to]
			if l == nil {
				return nil, fmt.Errorf("dial %s: %w", to, syscall.ECONNREFUSED)
			}
			there, back := &pipe{}, &pipe{}
			n.streams[there] = Flow{Dialer: from, Acceptor: to}
			n.streams[back] = Flow{Dialer: from, Acceptor: to, Reply: true}
			l.waiting = append(l.waiting, &conn{network: n, in: there, out: back, local: addr(to), remote: addr(from)})
			close(n.changed)
			n.changed = make(chan struct{})
			return &conn{network: n, in: back, out: there, local: addr(from), remote: addr(to)}, nil
		}
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("dial %s: %w", to, ctx.Err())
		}
	}
}

type addr string

func (addr) Network() string  { return "memory" }
func (a addr) String() string { return string(a) }

type listener struct {
	network *Network
	addr    string
	waiting []*conn // protected by the network's mutex
	closed  bool    // protected by the network's mutex
}

func (l *listener) Addr() net.Addr { return addr(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	for {
		l.network.mu.Lock()
		changed := l.network.changed
		switch {
		case l.closed:
			l.network.mu.Unlock()
			return nil, net.ErrClosed
		case len(l.waiting) > 0:
			c := l.waiting[0]
			l.waiting = l.waiting[1:]
			l.network.mu.Unlock()
			return c, nil
		}
		l.network.mu.Unlock()
		<-changed
	}
}

func (l *listener) Close() error {
	var waiting []*conn
	l.network.update(func() {
		if !l.closed {
			l.closed = true
			delete(l.network.listeners, l.addr)
			waiting, l.waiting = l.waiting, nil
		}
	})
	for _, c := range waiting {
		_ = c.Close()
	}
	return nil
}

// A pipe is one direction of a stream. All fields are protected by the network's
// mutex.
type pipe struct {
	chunks        []chunk
	bytes         int
	silent        bool // partitioned: nothing is delivered, not even EOF
	writerClosed  bool
	readerClosed  bool
	readDeadline  time.Time
	writeDeadline time.Time
}

type chunk struct {
	b  []byte
	at time.Time // delivery time
}

type conn struct {
	network       *Network
	in, out       *pipe
	local, remote addr
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// wait calls the function poll under the network's mutex until it returns true. It
// calls poll again after each change to the network, and at the time that poll
// returned, unless that time is zero.
func (c *conn) wait(poll func(now time.Time) (done bool, until time.Time)) {
	for {
		c.network.mu.Lock()
		done, until := poll(time.Now())
		changed := c.network.changed
		c.network.mu.Unlock()
		if done {
			return
		}
		if until.IsZero() {
			<-changed
			continue
		}
		timer := time.NewTimer(time.Until(until))
		select {
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

func (c *conn) Read(b []byte) (n int, err error) {
	p := c.in
	c.wait(func(now time.Time) (bool, time.Time) {
		until := p.readDeadline
		switch f := c.network.streams[p]; {
		case p.readerClosed:
			err = net.ErrClosed
			return true, until
		case !until.IsZero() && !now.Before(until):
			err = os.ErrDeadlineExceeded
			return true, until
		case p.silent || c.network.held[f]:
			return false, until
		case len(p.chunks) == 0 && p.writerClosed:
			err = io.EOF
			return true, until
		case len(p.chunks) == 0:
			return false, until
		case now.Before(p.chunks[0].at):
			if at := p.chunks[0].at; until.IsZero() || at.Before(until) {
				until = at
			}
			return false, until
		}
		n = copy(b, p.chunks[0].b)
		if p.chunks[0].b = p.chunks[0].b[n:]; len(p.chunks[0].b) == 0 {
			p.chunks = p.chunks[1:]
		}
		p.bytes -= n
		return true, until
	})
	if n > 0 {
		c.network.update(func() {}) // wake a writer that waits for buffer space
	}
	return n, err
}

func (c *conn) Write(b []byte) (n int, err error) {
	p := c.out
	c.wait(func(now time.Time) (bool, time.Time) {
		switch {
		case p.writerClosed:
			err = net.ErrClosed
		case !p.writeDeadline.IsZero() && !now.Before(p.writeDeadline):
			err = os.ErrDeadlineExceeded
		case p.silent:
			n = len(b) // the write succeeds, as it would on a real socket
		case p.readerClosed:
			err = syscall.EPIPE
		case p.bytes >= maxBuffered:
			return false, p.writeDeadline
		default:
			n = len(b)
			at := now.Add(c.network.delay[c.network.streams[p]])
			p.chunks = append(p.chunks, chunk{append([]byte(nil), b...), at})
			p.bytes += n
		}
		return true, time.Time{}
	})
	c.network.update(func() {})
	return n, err
}

func (c *conn) Close() error {
	c.network.update(func() {
		c.in.readerClosed, c.out.writerClosed = true, true
		for _, p := range []*pipe{c.in, c.out} {
			if p.readerClosed && p.writerClosed {
				delete(c.network.streams, p)
			}
		}
	})
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	c.network.update(func() { c.in.readDeadline, c.out.writeDeadline = t, t })
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.network.update(func() { c.in.readDeadline = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.network.update(func() { c.out.writeDeadline = t })
	return nil
}
