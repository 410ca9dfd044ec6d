// Package nowait provides non-blocking writes to TCP and TLS connections. A goroutine
// can use them to send a small message directly, instead of waking a writer goroutine,
// without the risk of blocking on a slow peer.
package nowait

import (
	"net"
	"syscall"
)

// A Writer writes as many bytes as a connection accepts without blocking. A nil *Writer
// writes nothing. It is not safe for concurrent use.
type Writer struct {
	tls *TLS // if nil, writes go to raw
	raw syscall.RawConn
	try func(fd uintptr) bool // callback for raw.Write, allocated once
	b   []byte                // input of try
	n   int                   // output of try: the number of bytes written
}

// A Conn is a connection that provides its own Writer. A wrapper that does not alter
// the written bytes can implement it by calling NewWriter on the connection that it
// wraps.
type Conn interface{ NoWait() *Writer }

// NewWriter returns a Writer for conn. It returns nil if conn neither implements [Conn]
// nor has a file descriptor, or if the platform does not support non-blocking writes.
func NewWriter(conn net.Conn) *Writer {
	if c, ok := conn.(Conn); ok {
		return c.NoWait()
	}
	c, ok := conn.(syscall.Conn)
	if !ok || !supported {
		return nil
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}
	w := &Writer{raw: raw}
	w.try = func(fd uintptr) bool {
		w.n = write(fd, w.b)
		return true // do not wait for the socket to become writable
	}
	return w
}

// Write writes a prefix of b and returns its length. It returns 0 if the socket buffer
// is full, the write deadline has passed, or the write failed. The caller must send the
// rest with an ordinary write, which reports any error.
func (w *Writer) Write(b []byte) int {
	if w == nil {
		return 0
	}
	if w.tls != nil {
		return w.tls.write(b)
	}
	w.b, w.n = b, 0
	_ = w.raw.Write(w.try) // on error, w.n stays 0
	w.b = nil
	return w.n
}
