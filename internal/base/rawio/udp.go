//go:build linux && !386 && !s390x

// 386 and s390x are excluded because older kernels offer recvfrom and sendto there only through
// the system call socketcall.

package rawio

import (
	"bytes"
	"encoding/binary"
	"math"
	"net"
	"strconv"
	"sync/atomic"
	"syscall"
	"unsafe"
)

// A sockaddr is an IPv4 or IPv6 socket address in the kernel's format.
type sockaddr struct {
	syscall.RawSockaddrInet6        // the family and the port are at the same offsets for IPv4
	size                     uint32 // in bytes
}

func (s *sockaddr) port() []byte { return (*[2]byte)(unsafe.Pointer(&s.Port))[:] }

func (s *sockaddr) ip() []byte {
	if s.Family == syscall.AF_INET {
		return (*syscall.RawSockaddrInet4)(unsafe.Pointer(s)).Addr[:]
	}
	return s.Addr[:]
}

// set stores addr for a socket of the given family. It returns false for an address that needs
// the special treatment of package net, such as a zone, or that is invalid.
func (s *sockaddr) set(family uint16, addr net.Addr) bool {
	udp, _ := addr.(*net.UDPAddr)
	if udp == nil || udp.Zone != "" || uint(udp.Port) > math.MaxUint16 {
		return false
	}
	ip, size := udp.IP.To16(), syscall.SizeofSockaddrInet6
	if family == syscall.AF_INET {
		ip, size = udp.IP.To4(), syscall.SizeofSockaddrInet4
	}
	if ip == nil || ip.IsUnspecified() {
		return false
	}
	*s = sockaddr{size: uint32(size)}
	s.Family = family
	binary.BigEndian.PutUint16(s.port(), uint16(udp.Port))
	copy(s.ip(), ip)
	return true
}

func (s *sockaddr) udpAddr() *net.UDPAddr {
	addr := &net.UDPAddr{IP: bytes.Clone(s.ip()), Port: int(binary.BigEndian.Uint16(s.port()))}
	if s.Scope_id == 0 {
		return addr
	}
	addr.Zone = strconv.FormatUint(uint64(s.Scope_id), 10)
	if device, err := net.InterfaceByIndex(int(s.Scope_id)); err == nil {
		addr.Zone = device.Name
	}
	return addr
}

type udpConn struct {
	*net.UDPConn
	raw         syscall.RawConn
	family      uint16
	read, write call
	from, to    sockaddr    // protected by read.mu and write.mu, respectively
	zoned       atomic.Bool // a sender had a zone, so package net must read: it caches the zones' names
}

// PacketConn wraps c if it is an unconnected *net.UDPConn, and otherwise returns c. The wrapper
// has all methods of a *net.UDPConn. Only ReadFrom and WriteTo use raw system calls.
func PacketConn(c net.PacketConn) net.PacketConn {
	udp, ok := c.(*net.UDPConn)
	if !ok || udp.RemoteAddr() != nil {
		return c
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return c
	}
	var family int
	var familyErr error
	err = raw.Control(func(fd uintptr) {
		family, familyErr = syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_DOMAIN)
	})
	if err != nil || familyErr != nil {
		return c
	}
	w := &udpConn{UDPConn: udp, raw: raw, family: uint16(family)}
	w.read.try = w.tryRead
	w.write.try = w.tryWrite
	return w
}

func (c *udpConn) ReadFrom(b []byte) (int, net.Addr, error) {
	if c.zoned.Load() {
		return c.UDPConn.ReadFrom(b)
	}
	c.read.mu.Lock()
	defer c.read.mu.Unlock()
	n, err := c.read.run(c.raw.Read, "recvfrom", b)
	if err != nil {
		return 0, nil, opError("read", c.LocalAddr(), nil, err)
	}
	from := c.from.udpAddr()
	if from.Zone != "" {
		c.zoned.Store(true)
	}
	return n, from, nil
}

func (c *udpConn) tryRead(fd uintptr) bool {
	r := &c.read
	for {
		c.from = sockaddr{size: syscall.SizeofSockaddrInet6}
		r.n, r.err = result(syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(r.b))), uintptr(len(r.b)),
			0, uintptr(unsafe.Pointer(&c.from)), uintptr(unsafe.Pointer(&c.from.size))))
		if r.err != syscall.EINTR {
			return r.err != syscall.EAGAIN
		}
	}
}

func (c *udpConn) WriteTo(b []byte, addr net.Addr) (int, error) {
	c.write.mu.Lock()
	defer c.write.mu.Unlock()
	if !c.to.set(c.family, addr) {
		return c.UDPConn.WriteTo(b, addr)
	}
	n, err := c.write.run(c.raw.Write, "sendto", b)
	return n, opError("write", c.LocalAddr(), addr, err)
}

func (c *udpConn) tryWrite(fd uintptr) bool {
	w := &c.write
	for {
		w.n, w.err = result(syscall.RawSyscall6(syscall.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(w.b))), uintptr(len(w.b)),
			0, uintptr(unsafe.Pointer(&c.to)), uintptr(c.to.size)))
		if w.err != syscall.EINTR {
			return w.err != syscall.EAGAIN
		}
	}
}
