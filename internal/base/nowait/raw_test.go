package nowait

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/testutil/tcptest"
)

func TestRawConnIsAConn(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		a, b := tcptest.Pair(t)
		return RawConn(a), RawConn(b), func() { a.Close(); b.Close() }, nil
	})
}

// A write that is cut short by its deadline reports exactly the bytes that the peer receives.
func TestRawConnCountsPartialWrites(t *testing.T) {
	a, b := tcptest.Pair(t)
	conn, chunk := RawConn(a), bytes.Repeat([]byte("x"), 60_001)
	conn.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
	var written int64
	for {
		n, err := conn.Write(chunk)
		if written += int64(n); errors.Is(err, os.ErrDeadlineExceeded) {
			break
		} else if err != nil || n != len(chunk) {
			t.Fatalf("wrote %d bytes, %v", n, err)
		}
	}
	conn.Close()
	if n, err := io.Copy(io.Discard, b); n != written || err != nil {
		t.Errorf("got %d bytes, %v; want %d", n, err, written)
	}
}

func TestRawConnReportsReset(t *testing.T) {
	a, b := tcptest.Pair(t)
	b.(*net.TCPConn).SetLinger(0)
	b.Close()
	conn := RawConn(a)
	if _, err := conn.Read(make([]byte, 1)); !oserr.Is(err, syscall.ECONNRESET) {
		t.Errorf("read: %v", err)
	}
	if n, err := conn.Write([]byte("x")); n != 0 || err == nil {
		t.Errorf("wrote %d bytes, %v", n, err)
	}
}

func TestRawPacketConn(t *testing.T) {
	for name, c := range map[string]struct{ bind, peer string }{
		"IPv4":                 {"127.0.0.1:0", "127.0.0.1"},
		"IPv6":                 {"[::1]:0", "::1"},
		"dual stack over IPv4": {":0", "127.0.0.1"},
		"dual stack over IPv6": {":0", "::1"},
	} {
		t.Run(name, func(t *testing.T) {
			peer, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(c.peer)})
			if err != nil {
				t.Skipf("the machine lacks this loopback address: %v", err)
			}
			defer peer.Close()
			conn, err := net.ListenPacket("udp", c.bind)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn = RawPacketConn(conn)

			buf := make([]byte, 16)
			if n, err := conn.WriteTo([]byte("ping"), peer.LocalAddr()); n != 4 || err != nil {
				t.Fatalf("sent %d bytes, %v", n, err)
			}
			n, from, err := peer.ReadFrom(buf)
			if err != nil || string(buf[:n]) != "ping" {
				t.Fatalf("the peer got %q, %v", buf[:n], err)
			}
			if _, err := peer.WriteTo([]byte("pong"), from); err != nil {
				t.Fatal(err)
			}
			if n, from, err = conn.ReadFrom(buf); err != nil || string(buf[:n]) != "pong" || from.String() != peer.LocalAddr().String() {
				t.Errorf("got %q from %v, %v; want pong from %v", buf[:n], from, err, peer.LocalAddr())
			}

			if _, err := conn.WriteTo(make([]byte, 1<<16), peer.LocalAddr()); err == nil {
				t.Error("sent an oversized packet")
			}
			conn.Close()
			if _, _, err := conn.ReadFrom(buf); !errors.Is(err, net.ErrClosed) {
				t.Errorf("read after Close: %v", err)
			}
		})
	}
}
