package testnet_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A link is hosts a and b, with a stream that a dialed and a packet socket each.
type link struct {
	*testnet.Network
	a, b             *testnet.Host
	listener         net.Listener
	dialed, accepted net.Conn
	udpA, udpB       net.PacketConn
}

func run(t *testing.T, test func(t *testing.T, l *link)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &link{Network: testnet.New(1)}
		l.a, l.b = l.Host("a"), l.Host("b")
		l.listener = must(l.b.ListenTCP(":80"))
		l.dialed = must(l.a.DialTCP(t.Context(), "b:80"))
		l.accepted = must(l.listener.Accept())
		l.udpA, l.udpB = must(l.a.ListenUDP(":53")), must(l.b.ListenUDP(":53"))
		test(t, l)
	})
}

// receive returns what arrives on c within a second.
func receive(c net.Conn) (string, error) {
	c.SetReadDeadline(time.Now().Add(time.Second))
	b := make([]byte, 4096)
	n, err := c.Read(b)
	return string(b[:n]), err
}

func streamPasses(from, to net.Conn, size int) bool {
	must(from.Write(make([]byte, size)))
	_, err := receive(to)
	return err == nil
}

func packetPasses(from, to net.PacketConn, size int) bool {
	must(from.WriteTo(make([]byte, size), to.LocalAddr()))
	to.SetReadDeadline(time.Now().Add(time.Second))
	_, _, err := to.ReadFrom(make([]byte, size))
	return err == nil
}

func dialPasses(from *testnet.Host, addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := from.DialTCP(ctx, addr)
	return err == nil
}

// reach records which traffic passes between a and b.
type reach struct{ request, reply, dial, packet, packetBack bool }

func (l *link) reach(size int) reach {
	return reach{
		request:    streamPasses(l.dialed, l.accepted, size),
		reply:      streamPasses(l.accepted, l.dialed, size),
		dial:       dialPasses(l.a, "b:80"),
		packet:     packetPasses(l.udpA, l.udpB, size),
		packetBack: packetPasses(l.udpB, l.udpA, size),
	}
}

func TestFaults(t *testing.T) {
	all := reach{true, true, true, true, true}
	block := func(r testnet.Route) func(*link) { return func(l *link) { l.Block(r) } }
	for _, c := range []struct {
		name  string
		fault func(*link)
		want  reach
	}{
		{"none", func(*link) {}, all},
		{"isolated", func(l *link) { l.Isolate("b") }, reach{}},
		{"same side", func(l *link) { l.Partition([]string{"a", "b"}, []string{"c"}) }, all},
		{"one way", block(testnet.Route{From: "a", To: "b"}), reach{reply: true, packetBack: true}},
		{"the other way", block(testnet.Route{From: "b"}), reach{request: true, packet: true}},
		{"no packets", block(testnet.Route{Traffic: testnet.Packets}), reach{request: true, reply: true, dial: true}},
		{"no streams", block(testnet.Route{Traffic: testnet.Streams}), reach{packet: true, packetBack: true}},
		{"dialer behind a firewall", block(testnet.Route{To: "a", Traffic: testnet.Requests}), all},
		{"exception", func(l *link) { l.Block(testnet.Route{}); l.Unblock(testnet.Route{To: "b"}) }, reach{request: true, packet: true}},
		{"total loss", func(l *link) { l.SetLoss(testnet.Route{}, 1) }, reach{request: true, reply: true, dial: true}},
		{"MTU fits", func(l *link) { l.SetMTU(testnet.Route{}, 1000) }, all},
		{"MTU too small", func(l *link) { l.SetMTU(testnet.Route{}, 999) }, reach{dial: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, func(t *testing.T, l *link) {
				c.fault(l)
				if got := l.reach(1000); got != c.want {
					t.Errorf("got %+v, want %+v", got, c.want)
				}
				l.Heal()
				if got := l.reach(1000); got != all {
					t.Errorf("after Heal: got %+v, want %+v", got, all)
				}
			})
		})
	}
}

// A stream delivers exactly the bytes that were written, then EOF, whatever
// faults come and go.
func TestStreamSurvivesFaults(t *testing.T) {
	for seed := range uint64(10) {
		run(t, func(t *testing.T, l *link) {
			source := rand.NewChaCha8([32]byte{byte(seed)})
			sent := make([]byte, 4*testnet.BufferSize)
			must(source.Read(sent))
			sizes := rand.New(rand.NewPCG(seed, 1))
			go func() {
				for rest := sent; len(rest) > 0; time.Sleep(time.Millisecond) {
					rest = rest[must(l.dialed.Write(rest[:min(len(rest), sizes.IntN(50_000))])):]
				}
				l.dialed.Close()
			}()
			received := make(chan []byte)
			go func() { received <- must(io.ReadAll(l.accepted)) }()
			for r := rand.New(source); r.IntN(30) > 0; time.Sleep(time.Duration(r.IntN(20)) * time.Millisecond) {
				switch r.IntN(4) {
				case 0:
					l.Isolate("a")
				case 1:
					l.SetDelay(testnet.Route{}, time.Duration(r.IntN(50))*time.Millisecond)
				case 2:
					l.SetMTU(testnet.Route{}, r.IntN(50_000))
				case 3:
					l.Heal()
				}
			}
			l.Heal()
			if got := <-received; !bytes.Equal(got, sent) {
				t.Errorf("seed %d: the %d bytes received differ from the %d sent", seed, len(got), len(sent))
			}
		})
	}
}

func TestDelay(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.SetDelay(testnet.Route{}, 10*time.Millisecond)
		l.SetDelay(testnet.Route{From: "b"}, 30*time.Millisecond)
		start := time.Now()
		l.reach(1)
		if took, want := time.Since(start), 3*40*time.Millisecond; took != want {
			t.Errorf("three round trips took %v, want %v", took, want)
		}
	})
}

func TestLoss(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.SetLoss(testnet.Route{}, 0.25)
		lost := 0
		for range 1000 {
			if !packetPasses(l.udpA, l.udpB, 1) {
				lost++
			}
		}
		if lost < 200 || lost > 300 { // the seed is fixed
			t.Errorf("lost %d of 1000 packets, want about 250", lost)
		}
	})
}

func TestFullBufferBlocksWrites(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.dialed.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := l.dialed.Write(make([]byte, testnet.BufferSize+1))
		if n != testnet.BufferSize || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %d, %v; want %d and a timeout", n, err, testnet.BufferSize)
		}
	})
}

func TestDeadlineMovesWhileReading(t *testing.T) {
	for _, last := range []time.Duration{time.Second, time.Hour} {
		run(t, func(t *testing.T, l *link) {
			start := time.Now()
			l.dialed.SetReadDeadline(start.Add(time.Minute))
			time.AfterFunc(time.Millisecond, func() { l.dialed.SetReadDeadline(start.Add(last)) })
			_, err := l.dialed.Read(make([]byte, 1))
			if timeout, ok := err.(net.Error); !ok || !timeout.Timeout() || time.Since(start) != last {
				t.Errorf("got %v after %v, want a timeout after %v", err, time.Since(start), last)
			}
		})
	}
}

func TestSever(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.Sever("a", "b")
		l.Heal()
		if got, want := l.reach(1), (reach{dial: true, packet: true, packetBack: true}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		l.accepted.Close()
		if _, err := receive(l.dialed); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("after the peer closed: got %v, want silence", err)
		}
	})
}

func TestKill(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		check := func(what string, err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", what, err, want)
			}
		}
		l.b.Kill()
		_, err := receive(l.dialed)
		check("read from the host", err, io.EOF)
		_, err = l.dialed.Write([]byte("x"))
		check("write to the host", err, syscall.EPIPE)
		_, err = l.a.DialTCP(t.Context(), "b:80")
		check("dial the host", err, syscall.ECONNREFUSED)
		_, err = l.listener.Accept()
		check("accept at the host", err, net.ErrClosed)
		_, err = l.b.DialTCP(t.Context(), "a:80")
		check("dial from the host", err, syscall.ENETDOWN)

		l.b.Revive()
		_, err = l.b.ListenTCP(":80")
		check("listen after Revive", err, nil)
		_, err = l.b.ListenTCP("127.0.0.1:80")
		check("listen twice", err, syscall.EADDRINUSE)
		_, err = l.b.ListenTCP(l.a.Addr(81))
		check("listen on another host's address", err, syscall.EADDRNOTAVAIL)
	})
}

func TestDialWaitsForHost(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.SetDelay(testnet.Route{}, time.Millisecond)
		time.AfterFunc(100*time.Millisecond, func() { must(l.HostAt("c", "10.0.0.1").ListenTCP(":80")) })
		if !dialPasses(l.a, "10.0.0.1:80") {
			t.Error("the dial did not notice the new host")
		}
	})
}

func TestLoopbackIgnoresFaults(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.Block(testnet.Route{})
		l.Isolate("b")
		if !dialPasses(l.b, "localhost:80") {
			t.Error("a host cannot dial itself")
		}
	})
}

// A lost segment delays its write by a retransmission timeout, and holds up later writes.
func TestStreamLoss(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.SetDelay(testnet.Route{}, 10*time.Millisecond)
		start := time.Now()
		l.SetStreamLoss(testnet.Route{}, 1)
		l.dialed.Write([]byte("a"))
		l.Heal()
		l.dialed.Write([]byte("b"))
		got := make([]byte, 2)
		_, err := io.ReadFull(l.accepted, got)
		if took, want := time.Since(start), (10+20+200)*time.Millisecond; err != nil || string(got) != "ab" || took != want {
			t.Errorf("read %q, %v after %v; want \"ab\" after %v", got, err, took, want)
		}
	})
}

func TestFilters(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		packets := l.AddFilter(func(r testnet.Route, _ int) bool {
			return r == testnet.Route{From: "a", To: "b", Traffic: testnet.Packets}
		})
		large := l.AddFilter(func(_ testnet.Route, size int) bool { return size > 100 })
		if got, want := l.reach(1000), (reach{dial: true}); got != want {
			t.Errorf("with both filters: got %+v, want %+v", got, want)
		}
		large.Remove()
		if got, want := l.reach(1000), (reach{request: true, reply: true, dial: true, packetBack: true}); got != want {
			t.Errorf("with one filter: got %+v, want %+v", got, want)
		}
		if hits, sent := packets.Hits(), l.Sent(); hits != 2 || sent != 8000 {
			t.Errorf("got %d hits and %d bytes, want 2 and 8000", hits, sent)
		}
	})
}

func TestMasquerade(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		l.a.Masquerade(netip.MustParseAddr("127.2.0.1"))
		must(l.a.DialTCP(t.Context(), "b:80"))
		if from := must(l.listener.Accept()).RemoteAddr().(*net.TCPAddr); from.IP.String() != "127.2.0.1" {
			t.Errorf("the stream comes from %v", from)
		}
	})
}
