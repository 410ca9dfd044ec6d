//go:build linux && integration

package tapswitch

import (
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"net"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/segment"
)

const echoPort = 7000

// newSwitch creates hosts on a Switch. It skips the test if this machine lacks the
// prerequisites.
func newSwitch(t testing.TB, hosts int, open func(netlab.Switch, string) (device, error)) (*segment.Segment, *Switch) {
	t.Helper()
	if err := netlab.Probe(nil); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("SKIPPED, NOTHING WAS TESTED: nft is not installed (package nftables)")
	}
	s, err := segment.New("mkvtap", hosts)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	sw, err := openWith(open, s.Switch, s.Names(), 1)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := sw.Close(); err != nil {
			t.Error(err)
		}
	})
	return s, sw
}

// A wire is a pair of UDP sockets on two hosts. Datagrams go from a to b.
type wire struct {
	a, b net.PacketConn
	to   net.Addr
}

func newWire(t testing.TB, a, b segment.Host) wire {
	t.Helper()
	var w wire
	for _, end := range []struct {
		conn *net.PacketConn
		at   segment.Host
	}{{&w.a, a}, {&w.b, b}} {
		c, err := end.at.ListenPacket(echoPort)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.SetReadBuffer(8 << 20)
		*end.conn = c
	}
	w.to = net.UDPAddrFromAddrPort(b.At(echoPort))
	return w
}

// send sends n datagrams of the given size. Each holds its number, starting at 1,
// followed by zeros.
func (w wire) send(t testing.TB, n, size int) {
	t.Helper()
	for i := range n {
		b := make([]byte, size)
		binary.BigEndian.PutUint32(b, uint32(i+1))
		if _, err := w.a.WriteTo(b, w.to); err != nil {
			t.Fatal(err)
		}
	}
}

// receive reads n datagrams.
func (w wire) receive(t testing.TB, n int) (got [][]byte) {
	t.Helper()
	w.b.SetReadDeadline(time.Now().Add(20 * time.Second))
	for len(got) < n {
		b := make([]byte, 2000)
		size, _, err := w.b.ReadFrom(b)
		if err != nil {
			t.Fatalf("after %d of %d datagrams: %v", len(got), n, err)
		}
		got = append(got, b[:size])
	}
	return got
}

// The receiver observes each effect, and the counters agree. The reverse direction and
// other hosts are unaffected.
func TestEffectsArrive(t *testing.T) {
	t.Run("tap", func(t *testing.T) { testEffectsArrive(t, openTAP) })
	t.Run("pair", func(t *testing.T) { testEffectsArrive(t, openPair) })
}

func testEffectsArrive(t *testing.T, open func(netlab.Switch, string) (device, error)) {
	s, sw := newSwitch(t, 3, open)
	forward, back := newWire(t, s.Hosts[0], s.Hosts[1]), wire{}
	back.a, back.b, back.to = forward.b, forward.a, net.UDPAddrFromAddrPort(s.Hosts[0].At(echoPort))
	forward.send(t, 1, 4) // fills the ARP caches
	forward.receive(t, 1)
	pairs := []cuts.Pair{{From: "n1", To: "n2"}}
	for _, c := range []struct {
		name    string
		effects Effects
		size    int // size of each of the 200 datagrams
		arrive  func(Counts) int
		seen    func(t *testing.T, got [][]byte, took time.Duration, c Counts)
	}{
		{"latency", Effects{Latency: 30 * time.Millisecond}, 100, nil, func(t *testing.T, _ [][]byte, took time.Duration, c Counts) {
			if took < 30*time.Millisecond || c.Latency() < 30*time.Millisecond {
				t.Errorf("all datagrams arrived after %v, with a counted latency of %v; want at least 30ms", took, c.Latency())
			}
		}},
		{"a slow link", Effects{Rate: 500_000, Buffer: 1 << 20}, 1000, nil, func(t *testing.T, _ [][]byte, took time.Duration, c Counts) {
			if took < 400*time.Millisecond {
				t.Errorf("200 kB took %v at 500 kB/s", took)
			}
		}},
		{"reordering", Effects{Reorder: 0.2, Late: 20 * time.Millisecond}, 100, nil, func(t *testing.T, got [][]byte, _ time.Duration, c Counts) {
			overtaken, newest := 0, uint32(0)
			for _, b := range got {
				number := binary.BigEndian.Uint32(b)
				if number < newest {
					overtaken++
				}
				newest = max(newest, number)
			}
			if overtaken == 0 || overtaken != int(c.Reordered) {
				t.Errorf("%d datagrams were overtaken, but Reordered is %d", overtaken, c.Reordered)
			}
		}},
		{"duplicates", Effects{Duplicate: 0.2}, 100, func(c Counts) int { return 200 + int(c.Duplicated) }, func(t *testing.T, _ [][]byte, _ time.Duration, c Counts) {
			if c.Duplicated == 0 {
				t.Error("no duplicates were counted")
			}
		}},
		{"loss", Effects{Loss: 0.2, Burst: 3}, 100, func(c Counts) int { return 200 - int(c.Lost) }, func(t *testing.T, _ [][]byte, _ time.Duration, c Counts) {
			if c.Lost == 0 {
				t.Error("no losses were counted")
			}
		}},
		{"corruption", Effects{Corrupt: 0.5}, 100, nil, func(t *testing.T, got [][]byte, _ time.Duration, c Counts) {
			changed := 0
			for i, b := range got {
				right := binary.BigEndian.AppendUint32(nil, uint32(i+1))
				flipped := 0
				for j, x := range b {
					if j < 4 {
						x ^= right[j]
					}
					flipped += bits.OnesCount8(x)
				}
				if flipped > 1 {
					t.Errorf("%d bits of datagram %d changed", flipped, i+1)
				}
				changed += flipped
			}
			if changed == 0 || changed != int(c.Corrupted) {
				t.Errorf("%d datagrams arrived corrupted, but Corrupted is %d", changed, c.Corrupted)
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := sw.Counts(pairs)
			if err := sw.Set(pairs, c.effects); err != nil {
				t.Fatal(err)
			}
			begin := time.Now()
			forward.send(t, 200, c.size)
			for sw.Counts(pairs).Frames < before.Frames+200 { // wait until the switch has read them all
				if time.Since(begin) > 20*time.Second {
					t.Fatalf("the switch saw %+v", sw.Counts(pairs))
				}
				time.Sleep(time.Millisecond)
			}
			arrive := 200
			if c.arrive != nil {
				arrive = c.arrive(sw.Counts(pairs).Since(before))
			}
			got := forward.receive(t, arrive)
			took := time.Since(begin)
			c.seen(t, got, took, sw.Counts(pairs).Since(before))

			back.send(t, 20, 100)
			for i, b := range back.receive(t, 20) {
				if int(binary.BigEndian.Uint32(b)) != i+1 {
					t.Errorf("the reverse direction delivered %x as datagram %d", b, i+1)
				}
			}
		})
	}
	if c := sw.Counts([]cuts.Pair{{From: "n2", To: "n1"}, {From: "n3", To: "n2"}, {From: "n1", To: "n3"}}); c != (Counts{}) {
		t.Errorf("frames of pairs without effects were diverted: %+v", c)
	}
	if err := errors.Join(sw.Clear(), sw.Clear()); err != nil {
		t.Fatal(err)
	}
	before := sw.Counts(pairs)
	forward.send(t, 20, 100)
	forward.receive(t, 20)
	if c := sw.Counts(pairs); c != before {
		t.Errorf("frames are still diverted after Clear: %+v", c.Since(before))
	}
}

// A corrupted TCP stream arrives complete but altered, because its checksums are valid.
// A partition also drops frames that would be diverted.
func TestCorruptedStream(t *testing.T) {
	t.Run("tap", func(t *testing.T) { testCorruptedStream(t, openTAP) })
	t.Run("pair", func(t *testing.T) { testCorruptedStream(t, openPair) })
}

func testCorruptedStream(t *testing.T, open func(netlab.Switch, string) (device, error)) {
	s, sw := newSwitch(t, 2, open)
	l, err := s.Hosts[1].Listen(echoPort)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	forward := []cuts.Pair{{From: "n1", To: "n2"}}
	if err := sw.Set(forward, Effects{Corrupt: 0.5}); err != nil {
		t.Fatal(err)
	}
	const size = 300_000
	sent := make(chan error, 1)
	go func() {
		conn, err := s.Hosts[0].Dial(t.Context(), s.Hosts[1], echoPort)
		if err == nil {
			_, err = conn.Write(make([]byte, size))
			err = errors.Join(err, conn.Close())
		}
		sent <- err
	}()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	got, err := io.ReadAll(conn)
	if err := errors.Join(err, <-sent); err != nil || len(got) != size {
		t.Fatalf("received %d of %d bytes, %v", len(got), size, err)
	}
	changed := 0
	for _, b := range got {
		changed += bits.OnesCount8(b)
	}
	// A retransmitted segment can be counted twice.
	if c := sw.Counts(forward); changed == 0 || changed > int(c.Corrupted) {
		t.Errorf("%d bits arrived flipped, but the counters are %+v", changed, c)
	}

	cut, err := cuts.Inject(s.Switch, cuts.Fault{Name: "test", Pairs: forward})
	if err != nil {
		t.Fatal(err)
	}
	before := sw.Counts(forward)
	w := newWire(t, s.Hosts[0], s.Hosts[1])
	w.send(t, 10, 100)
	if c, err := cut.Count(); err != nil || c.Hit < 10 {
		t.Errorf("the cut counts %+v, %v", c, err)
	}
	if c := sw.Counts(forward); c != before {
		t.Errorf("frames bypassed the partition: %+v", c.Since(before))
	}
	if err := cut.Heal(); err != nil {
		t.Error(err)
	}
}

// Unread counts the frames that the kernel drops when the reader falls behind.
func TestUnreadFramesAreCounted(t *testing.T) {
	for name, open := range map[string]func(netlab.Switch, string) (device, error){"tap": openTAP, "pair": openPair} {
		t.Run(name, func(t *testing.T) {
			s, sw := newSwitch(t, 2, open)
			w := newWire(t, s.Hosts[0], s.Hosts[1])
			w.send(t, 1, 4) // fills the ARP caches
			w.receive(t, 1)
			forward := []cuts.Pair{{From: "n1", To: "n2"}}
			if err := sw.Set(forward, Effects{Loss: 1}); err != nil {
				t.Fatal(err)
			}
			const sent = 2 * maxWaiting
			sw.port("n2").mu.Lock() // block the port's reader
			w.send(t, sent, 100)
			sw.port("n2").mu.Unlock()
			for late := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
				unread, err := sw.Unread()
				if err != nil {
					t.Fatal(err)
				}
				if read := sw.Counts(forward).Frames; unread > 0 && read+unread >= sent {
					return
				} else if time.Now().After(late) {
					t.Fatalf("%d frames read and %d dropped unread, of %d sent", read, unread, sent)
				}
			}
		})
	}
}

// BenchmarkRoundTrip measures a UDP round trip within the kernel, and with both
// directions diverted through the Switch.
func BenchmarkRoundTrip(b *testing.B) {
	s, sw := newSwitch(b, 2, openDevice)
	w := newWire(b, s.Hosts[0], s.Hosts[1])
	go func() {
		buffer := make([]byte, 2000)
		for {
			n, from, err := w.b.ReadFrom(buffer)
			if err != nil {
				return
			}
			w.b.WriteTo(buffer[:n], from)
		}
	}()
	for _, c := range []struct {
		name    string
		effects Effects
	}{{"direct", Effects{}}, {"detour", Effects{Latency: 1}}} {
		b.Run(c.name, func(b *testing.B) {
			if err := sw.Set([]cuts.Pair{{From: "n1", To: "n2"}, {From: "n2", To: "n1"}}, c.effects); err != nil {
				b.Fatal(err)
			}
			buffer := make([]byte, 2000)
			for b.Loop() {
				w.send(b, 1, 100)
				if _, _, err := w.a.ReadFrom(buffer); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
