//go:build linux && !386 && !s390x

package rawio

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// A call holds the arguments and results of one read or write. They are fields, and not the
// variables of a closure, so that a call does not allocate.
type call struct {
	mu  sync.Mutex            // serializes calls, and protects the fields below
	try func(fd uintptr) bool // callback for syscall.RawConn; returns false to wait for the socket
	b   []byte
	n   int
	err error // of the system call
}

// run calls poll, which is the Read or Write method of a syscall.RawConn. It returns the cause
// that package net would put into its *net.OpError. The caller holds c.mu.
func (c *call) run(poll func(func(uintptr) bool) error, syscallName string, b []byte) (int, error) {
	c.b, c.n, c.err = b, 0, nil
	err := poll(c.try)
	c.b = nil
	if err == nil {
		return c.n, os.NewSyscallError(syscallName, c.err)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	return c.n, err
}

// opError returns cause as package net reports it, or nil if cause is nil.
func opError(op string, local, remote net.Addr, cause error) error {
	if cause == nil {
		return nil
	}
	return &net.OpError{Op: op, Net: local.Network(), Source: local, Addr: remote, Err: cause}
}

type tcpConn struct {
	*net.TCPConn
	raw         syscall.RawConn
	read, write call
	readsBulk   bool // the last read was large; protected by read.mu
}

// Conn wraps c if it is a *net.TCPConn, and otherwise returns c. The wrapper has all methods of a
// *net.TCPConn, and a method NetConn that returns c.
func Conn(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	w := &tcpConn{TCPConn: tcp, raw: raw}
	w.read.try = w.tryRead
	w.write.try = w.tryWrite
	return w
}

// NetConn returns the connection that c wraps.
func (c *tcpConn) NetConn() net.Conn { return c.TCPConn }

func (c *tcpConn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return c.TCPConn.Read(b)
	}
	c.read.mu.Lock()
	defer c.read.mu.Unlock()
	n, err := c.read.run(c.raw.Read, "read", b)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, opError("read", c.LocalAddr(), c.RemoteAddr(), err)
}

func (c *tcpConn) tryRead(fd uintptr) bool {
	r := &c.read
	r.n, r.err = transfer(syscall.SYS_READ, syscall.Read, fd, r.b, c.readsBulk)
	c.readsBulk = r.n >= bulk
	return r.err != syscall.EAGAIN
}

func (c *tcpConn) Write(b []byte) (int, error) {
	c.write.mu.Lock()
	defer c.write.mu.Unlock()
	n, err := c.write.run(c.raw.Write, "write", b)
	return n, opError("write", c.LocalAddr(), c.RemoteAddr(), err)
}

func (c *tcpConn) tryWrite(fd uintptr) bool {
	w := &c.write
	for {
		var n int
		n, w.err = Write(fd, w.b[w.n:])
		w.n += n
		if w.err != nil || w.n == len(w.b) {
			return w.err != syscall.EAGAIN
		}
	}
}

type listener struct{ net.Listener }

// Listener returns a listener that passes the connections of l through [Conn].
func Listener(l net.Listener) net.Listener { return listener{l} }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return Conn(c), err
}
