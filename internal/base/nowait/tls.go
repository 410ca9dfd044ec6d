package nowait

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxRecordSize is the maximum payload of one TLS record.
	maxRecordSize = 16 << 10
	// remainderTimeout is how long the peer has to accept the remainder of a partly
	// written record.
	remainderTimeout = 10 * time.Second
	// closeNotifyTimeout bounds the write of the close_notify alert on connections
	// without non-blocking writes.
	closeNotifyTimeout = 100 * time.Millisecond
)

// A TLS is a TLS connection that supports a [Writer], and whose Close does not wait for
// the peer.
//
// An encrypted record must be sent in full. The underlying connection therefore accepts
// a whole record without blocking, and sends the part that does not fit into the socket
// buffer from a background goroutine.
type TLS struct {
	*tls.Conn
	records *recordConn
}

// Server returns the server side of a TLS connection. The argument first holds the
// bytes that the caller has already read from conn.
func Server(conn net.Conn, first []byte, config *tls.Config) *TLS {
	b := &recordConn{Conn: conn, first: bytes.Clone(first), writer: NewWriter(conn)}
	return &TLS{tls.Server(b, config), b}
}

// Client returns the client side of a TLS connection.
func Client(conn net.Conn, config *tls.Config) *TLS {
	b := &recordConn{Conn: conn, writer: NewWriter(conn)}
	return &TLS{tls.Client(b, config), b}
}

// Of recovers the [TLS] from the *tls.Conn that it embeds. This is needed because APIs
// such as net/http pass around the bare *tls.Conn. Any other connection is returned
// unchanged.
func Of(conn net.Conn) net.Conn {
	if t, ok := conn.(*tls.Conn); ok {
		if b, ok := t.NetConn().(*recordConn); ok {
			return &TLS{t, b}
		}
	}
	return conn
}

// NoWait implements Conn.
func (t *TLS) NoWait() *Writer {
	if t.records.writer == nil {
		return nil
	}
	return &Writer{tls: t}
}

// write implements Writer.Write. It writes at most one record, and must not run
// concurrently with another write.
func (t *TLS) write(b []byte) int {
	if !t.records.mu.TryLock() {
		return 0 // the remainder of an earlier record is still being sent
	}
	t.records.mu.Unlock()
	t.records.nonblocking.Store(true)
	n, _ := t.Conn.Write(b[:min(len(b), maxRecordSize)]) // ignore the error: the caller's next blocking write reports it
	t.records.nonblocking.Store(false)
	return n
}

// CloseWrite shuts down the writing side. It does not block unless another write is in
// progress.
func (t *TLS) CloseWrite() error {
	t.records.nonblocking.Store(t.records.writer != nil)
	defer t.records.nonblocking.Store(false)
	return t.Conn.CloseWrite()
}

// Close closes the connection. It sends the close_notify alert only if that is possible
// without waiting for the peer.
func (t *TLS) Close() error {
	t.records.closing.Store(true)
	return t.Conn.Close()
}

// A recordConn is the connection underneath a TLS, which carries the encrypted records.
type recordConn struct {
	net.Conn
	first       []byte      // bytes already read from Conn, which Read returns first
	writer      *Writer     // nil if Conn has no non-blocking writes
	nonblocking atomic.Bool // Write must not block
	closing     atomic.Bool // Write must neither block nor start a background write
	remainder   atomic.Int32

	mu  sync.Mutex // held during a write, including a background one; protects err
	err error      // error of a background write, after which the stream has a gap

	deadlineMu sync.Mutex // protects deadline and changes of Conn's write deadline; acquired after mu
	deadline   time.Time  // the caller's write deadline, which background writes ignore
}

// Values of recordConn.remainder: the state of the background write of a partly sent
// record.
const (
	noRemainder        = iota
	remainderSending   // sendRemainder is running
	remainderThenClose // sendRemainder is running, and must then close the connection
)

// NetConn returns the connection that c wraps.
func (c *recordConn) NetConn() net.Conn { return c.Conn }

func (c *recordConn) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	n, err := c.Conn.Read(b)
	if err != nil && c.remainder.Load() == remainderThenClose {
		err = net.ErrClosed
	}
	return n, err
}

func (c *recordConn) Write(b []byte) (int, error) {
	if c.closing.Load() {
		c.sendCloseNotify(b)
		return len(b), nil
	}
	c.mu.Lock()
	if c.err != nil || !c.nonblocking.Load() {
		defer c.mu.Unlock()
		if c.err != nil {
			return 0, c.err
		}
		return c.Conn.Write(b)
	}
	if n := c.writer.Write(b); n < len(b) {
		c.remainder.Store(remainderSending)
		go c.sendRemainder(bytes.Clone(b[n:]))
		return len(b), nil
	}
	c.mu.Unlock()
	return len(b), nil
}

// sendRemainder writes the rest of a partly sent TLS record in the background. It keeps
// sending after Close, as the kernel does with buffered data. Write locks c.mu before
// starting it, and sendRemainder unlocks c.mu when it is done.
func (c *recordConn) sendRemainder(rest []byte) {
	defer c.mu.Unlock()
	c.deadlineMu.Lock()
	c.err = c.Conn.SetWriteDeadline(time.Now().Add(remainderTimeout))
	c.deadlineMu.Unlock()
	if c.err == nil {
		_, c.err = c.Conn.Write(rest)
	}
	c.deadlineMu.Lock()
	defer c.deadlineMu.Unlock()
	if !c.remainder.CompareAndSwap(remainderSending, noRemainder) || c.err != nil {
		// Close the connection in two cases: Close was called during the write and left
		// the closing to this goroutine, or the write failed. After a failed write,
		// closing lets the reader notice the failure.
		c.Conn.Close()
		return
	}
	c.err = c.Conn.SetWriteDeadline(c.deadline)
}

// sendCloseNotify writes the TLS close_notify alert on a best-effort basis.
func (c *recordConn) sendCloseNotify(b []byte) {
	if !c.mu.TryLock() {
		return
	}
	defer c.mu.Unlock()
	if c.writer != nil {
		c.writer.Write(b)
	} else if c.Conn.SetWriteDeadline(time.Now().Add(closeNotifyTimeout)) == nil {
		c.Conn.Write(b)
	}
}

func (c *recordConn) Close() error {
	if c.remainder.CompareAndSwap(remainderSending, remainderThenClose) {
		return c.Conn.SetReadDeadline(time.Unix(1, 0))
	}
	return c.Conn.Close()
}

// SetWriteDeadline sets the deadline for writes. A background write has its own
// deadline, so while one is running, t applies only to later writes.
func (c *recordConn) SetWriteDeadline(t time.Time) error {
	c.deadlineMu.Lock()
	defer c.deadlineMu.Unlock()
	c.deadline = t
	if c.remainder.Load() != noRemainder {
		return nil
	}
	return c.Conn.SetWriteDeadline(t)
}

func (c *recordConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}
