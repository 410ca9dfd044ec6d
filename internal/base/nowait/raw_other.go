//go:build !linux || !(amd64 || arm64) || race

package nowait

import "net"

// RawConn returns conn. Raw system calls are implemented only for 64-bit Linux, and the race
// detector needs the ordinary ones to see that a read happens after its write.
func RawConn(conn net.Conn) net.Conn { return conn }

// RawPacketConn returns conn; see [RawConn].
func RawPacketConn(conn net.PacketConn) net.PacketConn { return conn }
