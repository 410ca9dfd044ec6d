//go:build !linux || 386 || s390x

package rawio

import "net"

// Conn returns c.
func Conn(c net.Conn) net.Conn { return c }

// Listener returns l.
func Listener(l net.Listener) net.Listener { return l }

// PacketConn returns c.
func PacketConn(c net.PacketConn) net.PacketConn { return c }
