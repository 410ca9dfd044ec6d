package faultnet

import (
	"bytes"
	"cmp"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// connBuffer is the number of undelivered bytes at which Write starts to block. Bytes
// stay undelivered if the peer reads too slowly or a partition cuts it off.
const connBuffer = 256 << 10

// A conn is a TCP connection whose writes are delayed, and are held back during a
// partition. Each end applies the faults to its own writes, so reads pass straight
// through.
type conn struct {
	net.Conn
	end     *Endpoint
	release func()

	mu       sync.Mutex // protects the fields below
	queue    []chunk
	queued   int
	err      error         // error from the underlying connection; all later writes return it
	deadline time.Time     // write deadline
	state    chan struct{} // closed and replaced whenever one of the fields above changes

	shut bool

	closed chan struct{}
	done   chan struct{} // closed when pump has returned
}

type chunk struct {
	data []byte
	due  time.Time
}

func newConn(c net.Conn, e *Endpoint, release func()) *conn {
	fc := &conn{Conn: c, end: e, release: release, state: make(chan struct{}), closed: make(chan struct{}), done: make(chan struct{})}
	go fc.pump()
	return fc
}

// broadcast wakes all goroutines that are waiting for a state change. c.mu must be
// held.
func (c *conn) broadcast() {
	close(c.state)
	c.state = make(chan struct{})
}

func (c *conn) Write(b []byte) (int, error) {
	total := 0
	for len(b) > 0 {
		n, err := c.put(b)
		total += n
		b = b[n:]
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// put queues as much of b as fits in the buffer, blocking while the buffer is full. It
// returns the number of bytes queued.
func (c *conn) put(b []byte) (int, error) {
	for {
		delay := c.end.net.path(c.end.name, "tcp", c.RemoteAddr().String()).delay
		c.mu.Lock()
		if err := c.err; err != nil || c.shut {
			c.mu.Unlock()
			return 0, cmp.Or(err, net.ErrClosed)
		}
		if room := connBuffer - c.queued; room > 0 {
			n := min(room, len(b))
			c.queue = append(c.queue, chunk{data: bytes.Clone(b[:n]), due: time.Now().Add(delay)})
			c.queued += n
			c.broadcast()
			c.mu.Unlock()
			return n, nil
		}
		state, deadline := c.state, c.deadline
		c.mu.Unlock()
		if err := c.await(state, deadline); err != nil {
			return 0, err
		}
	}
}

// await blocks until the channel state is closed, the connection is closed or the
// deadline passes.
func (c *conn) await(state <-chan struct{}, deadline time.Time) error {
	var expired <-chan time.Time
	if !deadline.IsZero() {
		t := time.NewTimer(time.Until(deadline))
		defer t.Stop()
		expired = t.C
	}
	select {
	case <-state:
		return nil
	case <-c.closed:
		return net.ErrClosed
	case <-expired:
		return os.ErrDeadlineExceeded
	}
}

// pump writes each queued chunk to the socket once the chunk's delay has passed and no
// partition blocks it. It runs until the connection is closed. While it runs, nothing
// else writes to the socket.
func (c *conn) pump() {
	defer close(c.done)
	for {
		c.mu.Lock()
		state := c.state
		var next chunk
		if len(c.queue) > 0 {
			next = c.queue[0]
		}
		c.mu.Unlock()
		if next.data == nil {
			select {
			case <-state:
				continue
			case <-c.closed:
				return
			}
		}
		if !c.waitDeliverable(next.due) {
			return
		}
		n, err := c.Conn.Write(next.data)
		c.mu.Lock()
		c.queued -= n
		if n == len(next.data) {
			c.queue = c.queue[1:]
		} else {
			c.queue[0].data = next.data[n:]
		}
		if err != nil && !c.shut {
			c.err = err
			c.queue, c.queued = nil, 0
		}
		c.broadcast()
		c.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// waitDeliverable blocks until the time due has passed and the path to the peer is not
// cut. It returns false if the connection is closed first.
func (c *conn) waitDeliverable(due time.Time) bool {
	for {
		p := c.end.net.path(c.end.name, "tcp", c.RemoteAddr().String())
		var timer <-chan time.Time
		var t *time.Timer
		if !p.cut {
			left := time.Until(due)
			if left <= 0 {
				return true
			}
			t = time.NewTimer(left)
			timer = t.C
		}
		select {
		case <-timer:
		case <-p.changed:
		case <-c.closed:
		}
		if t != nil {
			t.Stop()
		}
		if wait.Closed(c.closed) {
			return false
		}
	}
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && wait.Closed(c.closed) { // Close interrupted the read; the socket itself may still be open (see finish)
		err = net.ErrClosed
	}
	return n, err
}

func (c *conn) SetDeadline(t time.Time) error {
	c.SetWriteDeadline(t)
	return c.SetReadDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shut {
		return net.ErrClosed
	}
	return c.Conn.SetReadDeadline(t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	c.broadcast()
	return nil
}

// Close closes this end of the connection. Queued data is first flushed without delay,
// as far as the kernel accepts it within 100 ms. During a partition, the peer sees the
// data and the close only after the partition has healed.
func (c *conn) Close() error {
	c.mu.Lock()
	if c.shut {
		c.mu.Unlock()
		return net.ErrClosed
	}
	c.shut = true
	close(c.closed)                                  // close first, or Read would report the deadline below as a timeout
	c.Conn.SetDeadline(time.Now().Add(-time.Second)) // interrupt any blocked read or write
	c.mu.Unlock()
	<-c.done
	c.finish()
	return nil
}

// finish flushes the queue and closes the socket. If the path to the peer is cut,
// finish does nothing, and the Network calls finish again the next time the injected
// faults change.
func (c *conn) finish() {
	if c.end.net.deferClose(c) {
		return
	}
	c.Conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	for _, q := range c.queue { // no lock needed: pump has returned and writes fail
		if _, err := c.Conn.Write(q.data); err != nil {
			break
		}
	}
	c.queue = nil
	c.release()
	c.Conn.Close()
}

// A packetConn is a UDP socket that delays or drops outgoing packets.
type packetConn struct {
	net.PacketConn
	end     *Endpoint
	pending atomic.Int64
	closed  chan struct{}
	once    sync.Once
}

const maxPending = 4096 // limit on delayed packets per socket; further packets are dropped

func newPacketConn(c net.PacketConn, e *Endpoint) *packetConn {
	return &packetConn{PacketConn: c, end: e, closed: make(chan struct{})}
}

func (c *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	p := c.end.net.path(c.end.name, "udp", to.String())
	switch {
	case p.cut || p.lossy:
		return len(b), nil
	case p.delay == 0:
		return c.PacketConn.WriteTo(b, to)
	}
	if wait.Closed(c.closed) {
		return 0, net.ErrClosed
	}
	if c.pending.Add(1) > maxPending {
		c.pending.Add(-1)
		return len(b), nil
	}
	data := bytes.Clone(b)
	time.AfterFunc(p.delay, func() {
		defer c.pending.Add(-1)
		if !c.end.net.path(c.end.name, "udp", to.String()).cut {
			c.PacketConn.WriteTo(data, to) // the packet is lost if the socket has been closed meanwhile
		}
	})
	return len(b), nil
}

func (c *packetConn) SetReadBuffer(n int) error {
	if b, ok := c.PacketConn.(interface{ SetReadBuffer(int) error }); ok {
		return b.SetReadBuffer(n)
	}
	return nil
}

func (c *packetConn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		c.end.net.release("udp", c.LocalAddr().String(), c.end.name)
	})
	return c.PacketConn.Close()
}
