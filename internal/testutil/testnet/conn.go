package testnet

import (
	"bytes"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// BufferSize is how many unread bytes one direction of a stream holds before
// writes block.
const BufferSize = 256 << 10

const (
	segmentSize = 1448                   // TCP payload of an Ethernet frame
	minRTO      = 200 * time.Millisecond // what Linux adds to the round-trip time before it retransmits
)

// A pipe is one direction of a stream. The network's mutex protects its fields.
type pipe struct {
	flow    flow
	changed *sync.Cond

	segments []segment
	buffered int // bytes in segments

	severed                     bool
	writerClosed, readerClosed  bool
	eofAt                       time.Time // when the reader learns of writerClosed
	readDeadline, writeDeadline time.Time
}

// A segment is the unread rest of one write.
type segment struct {
	data    []byte
	arrives time.Time
}

func newPipe(n *Network, f flow) *pipe {
	p := &pipe{flow: f, changed: sync.NewCond(&n.mu)}
	n.pipes[p] = struct{}{}
	return p
}

// delivers reports whether size bytes can pass through the pipe now.
func (p *pipe) delivers(size int) bool {
	paused := p.flow.from.paused || p.flow.to.paused
	return !p.severed && !paused && p.flow.from.network.passes(p.flow, size)
}

// retransmissionDelay decides whether a write of size bytes loses a segment, and
// returns the resulting delay.
func (p *pipe) retransmissionDelay(size int) time.Duration {
	n := p.flow.from.network
	loss := n.streamLoss.get(p.flow)
	if loss == 0 || n.rand.Float64() < math.Pow(1-loss, math.Ceil(float64(size)/segmentSize)) {
		return 0
	}
	return 2*n.delay.get(p.flow) + minRTO
}

func (p *pipe) read(b []byte) (int, error) {
	for {
		var next time.Time // when the next segment or EOF arrives; zero if none is in flight
		switch {
		case p.readerClosed:
			return 0, net.ErrClosed
		case expired(p.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case len(p.segments) == 0:
			if p.writerClosed && p.delivers(0) {
				if next = p.flow.to.handles(p.eofAt); expired(next) {
					return 0, io.EOF
				}
			}
		case p.delivers(len(p.segments[0].data)):
			if next = p.flow.to.handles(p.segments[0].arrives); expired(next) {
				return p.consume(b), nil
			}
		}
		waitUntil(p.changed, earliest(next, p.readDeadline))
	}
}

// consume moves the segments that have arrived to b, as far as they fit.
func (p *pipe) consume(b []byte) (n int) {
	for n < len(b) && len(p.segments) > 0 {
		s := &p.segments[0]
		if !expired(s.arrives) || !p.delivers(len(s.data)) {
			break
		}
		copied := copy(b[n:], s.data)
		n += copied
		if s.data = s.data[copied:]; len(s.data) == 0 {
			s.data, p.segments = nil, p.segments[1:]
		}
	}
	p.buffered -= n
	p.changed.Broadcast()
	return n
}

func (p *pipe) write(b []byte) (n int, err error) {
	for {
		switch free := BufferSize - p.buffered; {
		case p.writerClosed:
			return n, net.ErrClosed
		case expired(p.writeDeadline):
			return n, os.ErrDeadlineExceeded
		case p.readerClosed && p.delivers(0):
			return n, syscall.EPIPE
		case n == len(b):
			return n, nil
		case free == 0:
			waitUntil(p.changed, p.writeDeadline)
		default:
			data := bytes.Clone(b[n:min(n+free, len(b))])
			p.segments = append(p.segments, segment{data, p.flow.arrival().Add(p.retransmissionDelay(len(data)))})
			p.buffered += len(data)
			p.flow.from.network.count(p.flow, len(data))
			n += len(data)
			p.changed.Broadcast()
		}
	}
}

func (p *pipe) closeWriter() {
	if !p.writerClosed {
		p.writerClosed, p.eofAt = true, p.flow.arrival()
	}
	p.closed()
}

func (p *pipe) closeReader() {
	p.readerClosed = true
	p.closed()
}

// closed wakes both ends, and forgets the pipe once both have closed it.
func (p *pipe) closed() {
	p.changed.Broadcast()
	if p.readerClosed && p.writerClosed {
		delete(p.flow.from.network.pipes, p)
	}
}

// A conn is one end of a stream.
type conn struct {
	host          *Host
	mu            *sync.Mutex // the network's mutex
	local, remote *net.TCPAddr
	in, out       *pipe
}

func newConn(h *Host, local, remote netip.AddrPort, in, out *pipe) *conn {
	c := &conn{
		host:   h,
		mu:     &h.network.mu,
		local:  net.TCPAddrFromAddrPort(local),
		remote: net.TCPAddrFromAddrPort(remote),
		in:     in,
		out:    out,
	}
	h.conns[c] = struct{}{}
	return c
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.in.read(b)
	return n, c.opError("read", err)
}

func (c *conn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.out.write(b)
	return n, c.opError("write", err)
}

// opError wraps err the way package net does.
func (c *conn) opError(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

// CloseWrite closes the sending direction, like [net.TCPConn.CloseWrite].
func (c *conn) CloseWrite() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.closeWriter()
	return nil
}

func (c *conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.close()
	return nil
}

func (c *conn) close() {
	delete(c.host.conns, c)
	c.in.closeReader()
	c.out.closeWriter()
}

func (c *conn) SetDeadline(t time.Time) error {
	c.setDeadline(c.in, &c.in.readDeadline, t)
	c.setDeadline(c.out, &c.out.writeDeadline, t)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.setDeadline(c.in, &c.in.readDeadline, t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.setDeadline(c.out, &c.out.writeDeadline, t)
	return nil
}

func (c *conn) setDeadline(p *pipe, deadline *time.Time, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A waiter rechecks its deadline when the old one passes, so only an
	// earlier deadline has to wake it.
	if earliest(t, *deadline) != *deadline {
		p.changed.Broadcast()
	}
	*deadline = t
}
