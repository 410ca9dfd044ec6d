package api

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAwaitsAckOfVanishedPeer(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	defer ln.Close()
	peer, err := net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
	check(err)
	defer peer.Close()
	conn, err := ln.AcceptTCP()
	check(err)
	defer conn.Close()
	if awaitsAck(conn, 0) {
		t.Error("an idle connection awaits an acknowledgment")
	}
	raw, err := peer.SyscallConn()
	check(err)
	check(raw.Control(func(fd uintptr) {
		// The peer's socket drops all packets from now on. Unlike a socket filter, this option needs no privilege.
		check(unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, 255))
	}))
	_, err = conn.Write([]byte("heartbeat"))
	check(err)
	if !awaitsAck(conn, 0) {
		t.Error("the lost heartbeat was not noticed")
	}
}
