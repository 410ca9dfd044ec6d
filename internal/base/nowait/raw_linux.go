//go:build (amd64 || arm64) && !race

package nowait

import (
	"cmp"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

const supported = true

// maxRawBytes is the largest buffer of a raw system call. The runtime can neither preempt such
// a call nor run other goroutines in its place, so it must be short.
const maxRawBytes = 64 << 10

func write(fd uintptr, b []byte) int {
	if len(b) <= maxRawBytes {
		n, _ := rawCall(syscall.SYS_WRITE, fd, b, nil, 0)
		return n
	}
	n, _ := syscall.Write(int(fd), b)
	return max(n, 0)
}

// rawCall makes a system call with the arguments of write or sendto. It returns 0 on an error.
func rawCall(number, fd uintptr, b []byte, to *syscall.RawSockaddrAny, toSize uintptr) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(number, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0, uintptr(unsafe.Pointer(to)), toSize)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

// A transfer is one direction of a socket. It holds the arguments and results of a callback of
// syscall.RawConn, which would otherwise be allocated for each call.
type transfer struct {
	try func(fd uintptr) (done bool)

	mu       sync.Mutex // protects the fields below; held during a call
	b        []byte
	n        int
	errno    syscall.Errno
	addr     syscall.RawSockaddrAny
	addrSize uint32
}

// run calls t.try through poll until it is done. The result ok is false if the socket was closed
// or its deadline passed first. The caller then makes an ordinary call for the rest of b, which
// returns the usual error. The caller holds t.mu.
func (t *transfer) run(poll func(func(uintptr) bool) error, b []byte) (ok bool) {
	t.b, t.n, t.errno = b, 0, 0
	err := poll(t.try)
	t.b = nil
	return err == nil
}

// done reports whether the last system call need not be repeated once the socket is ready. A
// call that does not block is never interrupted by a signal.
func (t *transfer) done() bool { return t.errno != syscall.EAGAIN }

// err returns the error of the last system call, in the form of package net.
func (t *transfer) err(op, call string, local, remote net.Addr) error {
	if t.errno == 0 {
		return nil
	}
	return &net.OpError{Op: op, Net: local.Network(), Source: local, Addr: remote, Err: os.NewSyscallError(call, t.errno)}
}

// RawConn returns a connection that behaves like conn, but reads and writes small buffers with
// raw system calls, of which the Go runtime is not notified. It returns anything but a
// *net.TCPConn unchanged.
//
// An ordinary system call in an idle process wakes the runtime's monitor thread, in case the call
// blocks. The monitor then polls about 60 times before it backs off again, which costs more than
// handling a small message. A socket of package net never blocks, so it needs no monitor.
//
// In return, the monitor sleeps until the next timer, ordinary system call or garbage collection.
// Until then, it does not preempt a goroutine that a message has woken.
func RawConn(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	c := &rawConn{TCPConn: tcp, raw: raw}
	in, out := &c.in, &c.out
	in.try = func(fd uintptr) bool {
		in.n, in.errno = rawCall(syscall.SYS_READ, fd, in.b, nil, 0)
		return in.done()
	}
	out.try = func(fd uintptr) bool {
		for out.errno = 0; out.n < len(out.b) && out.errno == 0; {
			var n int
			n, out.errno = rawCall(syscall.SYS_WRITE, fd, out.b[out.n:], nil, 0)
			out.n += n
		}
		return out.done()
	}
	return c
}

type rawConn struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
}

func (c *rawConn) Read(b []byte) (int, error) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	if len(b) == 0 || len(b) > maxRawBytes || !c.in.run(c.raw.Read, b) {
		return c.TCPConn.Read(b)
	}
	if c.in.n == 0 {
		return 0, cmp.Or(c.in.err("read", "read", c.LocalAddr(), c.RemoteAddr()), io.EOF)
	}
	return c.in.n, nil
}

func (c *rawConn) Write(b []byte) (int, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if len(b) > maxRawBytes {
		return c.TCPConn.Write(b)
	}
	if !c.out.run(c.raw.Write, b) {
		n, err := c.TCPConn.Write(b[c.out.n:])
		return c.out.n + n, err
	}
	return c.out.n, c.out.err("write", "write", c.LocalAddr(), c.RemoteAddr())
}
