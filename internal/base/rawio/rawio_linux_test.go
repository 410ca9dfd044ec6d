package rawio

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var longAgo = time.Unix(1, 0)

// forLoopbacks runs test for IPv4, and for IPv6 if the machine has it.
func forLoopbacks(t *testing.T, test func(t *testing.T, addr string)) {
	for _, addr := range []string{"127.0.0.1:0", "[::1]:0"} {
		t.Run(addr, func(t *testing.T) {
			l, err := net.Listen("tcp", addr)
			if err != nil {
				t.Skip(err)
			}
			l.Close()
			test(t, addr)
		})
	}
}

// tcpPair returns the two ends of a connection of package net.
func tcpPair(t *testing.T, addr string) (near, far *net.TCPConn) {
	l := must(net.Listen("tcp", addr))
	defer l.Close()
	near = must(net.Dial("tcp", l.Addr().String())).(*net.TCPConn)
	far = must(l.Accept()).(*net.TCPConn)
	t.Cleanup(func() {
		near.Close()
		far.Close()
	})
	return near, far
}

// describe returns all that a caller can learn from a result, with the given addresses replaced
// by their indexes.
func describe(n int, err error, addrs ...net.Addr) string {
	text := fmt.Sprintf("%d %v", n, err)
	for ; err != nil; err = errors.Unwrap(err) {
		text += fmt.Sprintf(" %T", err)
		if e, ok := err.(net.Error); ok {
			text += fmt.Sprintf("(timeout=%t)", e.Timeout())
		}
	}
	for i, addr := range addrs {
		text = strings.ReplaceAll(text, addr.String(), fmt.Sprint("address", i))
	}
	return text
}

func TestTCPBehavesLikePackageNet(t *testing.T) {
	buf := make([]byte, 8)
	reset := func(far *net.TCPConn) {
		far.SetLinger(0)
		far.Close()
	}
	cases := map[string]func(c net.Conn, far *net.TCPConn) (int, error){
		"empty read":  func(c net.Conn, _ *net.TCPConn) (int, error) { return c.Read(nil) },
		"empty write": func(c net.Conn, _ *net.TCPConn) (int, error) { return c.Write(nil) },
		"EOF": func(c net.Conn, far *net.TCPConn) (int, error) {
			far.CloseWrite()
			return c.Read(buf)
		},
		"data after the read deadline": func(c net.Conn, far *net.TCPConn) (int, error) {
			far.Write(buf)
			c.SetReadDeadline(longAgo)
			return c.Read(buf)
		},
		"deadline during a read": func(c net.Conn, _ *net.TCPConn) (int, error) {
			c.SetReadDeadline(time.Now().Add(5 * time.Millisecond))
			return c.Read(buf)
		},
		"write deadline": func(c net.Conn, _ *net.TCPConn) (int, error) {
			c.SetWriteDeadline(longAgo)
			return c.Write(buf)
		},
		"Close during a read": func(c net.Conn, _ *net.TCPConn) (int, error) {
			time.AfterFunc(5*time.Millisecond, func() { c.Close() })
			return c.Read(buf)
		},
		"write after Close": func(c net.Conn, _ *net.TCPConn) (int, error) {
			c.Close()
			return c.Write(buf)
		},
		"write after CloseWrite": func(c net.Conn, _ *net.TCPConn) (int, error) {
			c.(interface{ CloseWrite() error }).CloseWrite()
			return c.Write(buf)
		},
		"reset": func(c net.Conn, far *net.TCPConn) (int, error) {
			reset(far)
			return c.Read(buf)
		},
	}
	forLoopbacks(t, func(t *testing.T, addr string) {
		for name, run := range cases {
			outcome := func(wrap func(net.Conn) net.Conn) string {
				near, far := tcpPair(t, addr)
				n, err := run(wrap(near), far)
				return describe(n, err, near.LocalAddr(), near.RemoteAddr())
			}
			got, want := outcome(Conn), outcome(func(c net.Conn) net.Conn { return c })
			if got != want {
				t.Errorf("%s:\n got %s\nwant %s", name, got, want)
			}
		}
	})
}

func TestStreamSurvivesFullBuffers(t *testing.T) {
	l := Listener(must(net.Listen("tcp", "127.0.0.1:0")))
	defer l.Close()
	dialed := must(net.Dial("tcp", l.Addr().String())).(*net.TCPConn)
	defer dialed.Close()
	dialed.SetWriteBuffer(16 << 10)
	reader := must(l.Accept())
	defer reader.Close()

	source := rand.NewChaCha8([32]byte{1})
	want := make([]byte, 2<<20)
	source.Read(want)
	go func() {
		defer dialed.CloseWrite()
		writer, sizes := Conn(dialed), rand.New(source)
		for rest := want; len(rest) > 0; {
			size := min(len(rest), 1<<sizes.IntN(19))
			if n, err := writer.Write(rest[:size]); n != size || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, size, err)
				return
			}
			rest = rest[size:]
		}
	}()
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes, which differ from the %d that were written: %v", len(got), len(want), err)
	}
}

func TestInterruptedWriteReportsItsProgress(t *testing.T) {
	near, far := tcpPair(t, "127.0.0.1:0")
	near.SetWriteBuffer(16 << 10)
	go func() {
		far.Read(make([]byte, 1))
		near.SetWriteDeadline(longAgo)
	}()
	n, err := Conn(near).Write(make([]byte, 16<<20))
	near.Close()
	received := 1 + must(io.Copy(io.Discard, far))
	if !errors.Is(err, os.ErrDeadlineExceeded) || int64(n) != received {
		t.Errorf("Write = %d, %v; the peer received %d bytes", n, err, received)
	}
}

func TestInterruptedCallIsRetried(t *testing.T) {
	results := []error{syscall.EINTR, syscall.EINTR, syscall.EPIPE}
	call := func(int, []byte) (int, error) {
		err := results[0]
		results = results[1:]
		return -1, err
	}
	if n, err := transfer(syscall.SYS_WRITE, call, 0, nil, true); n != 0 || err != syscall.EPIPE {
		t.Errorf("got %d, %v; want 0, EPIPE", n, err)
	}
}

// Run with -race: a message orders the accesses of its sender and its receiver.
func TestReadHappensAfterWrite(t *testing.T) {
	near, far := tcpPair(t, "127.0.0.1:0")
	shared := 0
	go func() {
		shared = 1
		Conn(near).Write([]byte{1})
	}()
	must(Conn(far).Read(make([]byte, 1)))
	if shared != 1 {
		t.Error("the read returned before the write")
	}
}

func TestTCPDoesNotAllocate(t *testing.T) {
	near, far := tcpPair(t, "127.0.0.1:0")
	writer, reader, buf := Conn(near), Conn(far), make([]byte, 1)
	allocs := testing.AllocsPerRun(100, func() {
		must(writer.Write(buf))
		must(reader.Read(buf))
	})
	if allocs != 0 {
		t.Errorf("%v allocations per message", allocs)
	}
}

func listenUDP(t *testing.T, addr string) net.PacketConn {
	c := must(net.ListenPacket("udp", addr))
	t.Cleanup(func() { c.Close() })
	return c
}

func TestUDPBehavesLikePackageNet(t *testing.T) {
	buf := make([]byte, 8)
	read := func(c net.PacketConn, b []byte) (int, error) {
		n, from, err := c.ReadFrom(b)
		if (from == nil) != (err != nil) {
			return n, fmt.Errorf("sender %v with error %w", from, err)
		}
		return n, err
	}
	cases := map[string]func(c net.PacketConn) (int, error){
		"empty packet": func(c net.PacketConn) (int, error) {
			c.WriteTo(nil, c.LocalAddr())
			return read(c, buf)
		},
		"truncated packet": func(c net.PacketConn) (int, error) {
			c.WriteTo(buf, c.LocalAddr())
			return read(c, buf[:3])
		},
		"deadline during a read": func(c net.PacketConn) (int, error) {
			c.SetReadDeadline(time.Now().Add(5 * time.Millisecond))
			return read(c, buf)
		},
		"Close during a read": func(c net.PacketConn) (int, error) {
			time.AfterFunc(5*time.Millisecond, func() { c.Close() })
			return read(c, buf)
		},
		"write deadline": func(c net.PacketConn) (int, error) {
			c.SetWriteDeadline(longAgo)
			return c.WriteTo(buf, c.LocalAddr())
		},
		"oversized packet": func(c net.PacketConn) (int, error) { return c.WriteTo(make([]byte, 1<<16), c.LocalAddr()) },
		"no address":       func(c net.PacketConn) (int, error) { return c.WriteTo(buf, nil) },
		"invalid port": func(c net.PacketConn) (int, error) {
			to := *c.LocalAddr().(*net.UDPAddr)
			to.Port += 1 << 16
			n, err := c.WriteTo(buf, &to)
			return n, errors.Unwrap(err) // without the port
		},
	}
	forLoopbacks(t, func(t *testing.T, addr string) {
		for name, run := range cases {
			outcome := func(wrap func(net.PacketConn) net.PacketConn) string {
				c := listenUDP(t, addr)
				n, err := run(wrap(c))
				return describe(n, err, c.LocalAddr())
			}
			got, want := outcome(PacketConn), outcome(func(c net.PacketConn) net.PacketConn { return c })
			if got != want {
				t.Errorf("%s:\n got %s\nwant %s", name, got, want)
			}
		}
	})
}

// A socket on the unspecified address is an IPv6 socket that also serves IPv4.
func TestUDPAddressesMatchPackageNet(t *testing.T) {
	forLoopbacks(t, func(t *testing.T, loopback string) {
		for _, bind := range []string{loopback, ":0"} {
			plain, peer := listenUDP(t, bind), PacketConn(listenUDP(t, loopback))
			wrapped, buf := PacketConn(plain), make([]byte, 8)
			port := plain.LocalAddr().(*net.UDPAddr).AddrPort().Port()
			to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddrPort(loopback).Addr(), port))
			sender := func(c net.PacketConn) net.Addr {
				must(peer.WriteTo([]byte("ping"), to))
				_, from, _ := c.ReadFrom(buf)
				return from
			}
			got, want := sender(wrapped), sender(plain)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("socket on %s: sender %#v, want %#v", bind, got, want)
			}
			must(wrapped.WriteTo([]byte("pong"), peer.LocalAddr()))
			n, from, err := peer.ReadFrom(buf)
			if err != nil || string(buf[:n]) != "pong" || from.String() != to.String() {
				t.Errorf("socket on %s: reply %q from %v: %v", bind, buf[:n], from, err)
			}
		}
	})
}
