//go:build (amd64 || arm64) && !race

package nowait

import (
	"encoding/binary"
	"net"
	"slices"
	"strconv"
	"syscall"
	"unsafe"
)

// RawPacketConn is like [RawConn] for a *net.UDPConn. The zone of a link-local sender is the
// index of its interface, not the name.
func RawPacketConn(conn net.PacketConn) net.PacketConn {
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return conn
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return conn
	}
	c := &rawPacketConn{UDPConn: udp, raw: raw, ipv4: len(udp.LocalAddr().(*net.UDPAddr).IP) == net.IPv4len}
	in, out := &c.in, &c.out
	in.try = func(fd uintptr) bool {
		in.addrSize = syscall.SizeofSockaddrAny
		n, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(in.b))), uintptr(len(in.b)), 0,
			uintptr(unsafe.Pointer(&in.addr)), uintptr(unsafe.Pointer(&in.addrSize)))
		in.n, in.errno = int(n), errno
		return in.done()
	}
	out.try = func(fd uintptr) bool {
		out.n, out.errno = rawCall(syscall.SYS_SENDTO, fd, out.b, &out.addr, uintptr(out.addrSize))
		return out.done()
	}
	return c
}

type rawPacketConn struct {
	*net.UDPConn
	raw     syscall.RawConn
	ipv4    bool // the socket's family is AF_INET; otherwise IPv4 addresses are mapped to IPv6
	in, out transfer
}

// inet4 and inet6 return t.addr as an address of one family.
func (t *transfer) inet4() *syscall.RawSockaddrInet4 {
	return (*syscall.RawSockaddrInet4)(unsafe.Pointer(&t.addr))
}

func (t *transfer) inet6() *syscall.RawSockaddrInet6 {
	return (*syscall.RawSockaddrInet6)(unsafe.Pointer(&t.addr))
}

// port returns the bytes of the port in t.addr, which has the same offset in both families.
func (t *transfer) port() []byte { return (*[2]byte)(unsafe.Pointer(&t.inet4().Port))[:] }

func (c *rawPacketConn) ReadFrom(b []byte) (int, net.Addr, error) {
	in := &c.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.run(c.raw.Read, b) {
		return c.UDPConn.ReadFrom(b)
	}
	if err := in.err("read", "recvfrom", c.LocalAddr(), nil); err != nil {
		return 0, nil, err
	}
	from := &net.UDPAddr{Port: int(binary.BigEndian.Uint16(in.port()))}
	if c.ipv4 {
		from.IP = slices.Clone(in.inet4().Addr[:])
		return in.n, from, nil
	}
	from.IP = slices.Clone(in.inet6().Addr[:])
	if zone := in.inet6().Scope_id; zone != 0 {
		from.Zone = strconv.Itoa(int(zone))
	}
	return in.n, from, nil
}

func (c *rawPacketConn) WriteTo(b []byte, to net.Addr) (int, error) {
	out := &c.out
	out.mu.Lock()
	defer out.mu.Unlock()
	if !c.setDestination(to) || !out.run(c.raw.Write, b) {
		return c.UDPConn.WriteTo(b, to)
	}
	return out.n, out.err("write", "sendto", c.LocalAddr(), to)
}

// setDestination stores an address in c.out. It returns false for an address that needs the
// conversions or the error messages of package net.
func (c *rawPacketConn) setDestination(addr net.Addr) bool {
	to, _ := addr.(*net.UDPAddr)
	switch {
	case to == nil || to.Zone != "" || to.IP.To16() == nil || to.IP.IsUnspecified():
		return false
	case !c.ipv4:
		*c.out.inet6() = syscall.RawSockaddrInet6{Family: syscall.AF_INET6, Addr: to.AddrPort().Addr().As16()}
		c.out.addrSize = syscall.SizeofSockaddrInet6
	case to.IP.To4() != nil:
		*c.out.inet4() = syscall.RawSockaddrInet4{Family: syscall.AF_INET, Addr: [4]byte(to.IP.To4())}
		c.out.addrSize = syscall.SizeofSockaddrInet4
	default:
		return false
	}
	binary.BigEndian.PutUint16(c.out.port(), uint16(to.Port))
	return true
}
