//go:build linux && integration

package cuts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/segment"
)

const port = 7000

// newSegment creates n hosts on one switch. It skips the test if this machine lacks
// network namespaces or nft.
func newSegment(t *testing.T, n int) *segment.Segment {
	t.Helper()
	if err := netlab.Probe(nil); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("SKIPPED, NOTHING WAS TESTED: nft is not installed (package nftables)")
	}
	s, err := segment.New("mkvcut", n)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// listeners has a UDP socket on every host and counts the datagrams that they receive.
type listeners struct {
	hosts   []segment.Host
	conns   []*net.UDPConn
	wg      sync.WaitGroup
	mu      sync.Mutex
	got     map[string]int // arrival count by payload, such as "n1>n2 text short"
	arrived chan struct{}  // signaled after each datagram
}

func listen(t *testing.T, hosts []segment.Host) *listeners {
	t.Helper()
	l := &listeners{hosts: hosts, got: map[string]int{}, arrived: make(chan struct{}, 1)}
	for _, h := range hosts {
		c, err := h.ListenPacket(port)
		if err != nil {
			t.Fatal(err)
		}
		c.SetReadBuffer(4 << 20)
		l.conns = append(l.conns, c)
		l.wg.Go(func() {
			b := make([]byte, 2000)
			for {
				n, err := c.Read(b)
				if err != nil {
					return
				}
				text, _, _ := strings.Cut(string(b[:n]), "\x00")
				l.mu.Lock()
				l.got[text]++
				l.mu.Unlock()
				wait.Notify(l.arrived)
			}
		})
	}
	t.Cleanup(func() {
		for _, c := range l.conns {
			c.Close()
		}
		l.wg.Wait()
	})
	return l
}

// send sends text from every host to every other host twice: in a short datagram and
// padded to 1,200 bytes.
func (l *listeners) send(t *testing.T, text string) {
	t.Helper()
	for i, from := range l.hosts {
		for _, to := range l.hosts {
			if from == to {
				continue
			}
			short := fmt.Sprintf("%s>%s %s short", from.Name, to.Name, text)
			long := make([]byte, 1200)
			copy(long, fmt.Sprintf("%s>%s %s long", from.Name, to.Name, text))
			for _, b := range [][]byte{[]byte(short), long} {
				if _, err := l.conns[i].WriteToUDPAddrPort(b, to.At(port)); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// await waits until every payload in want has arrived. It then returns the counts of
// all received payloads and resets them.
func (l *listeners) await(t *testing.T, want map[string]bool) map[string]int {
	t.Helper()
	timeout := time.After(20 * time.Second)
	for {
		l.mu.Lock()
		missing := ""
		for text := range want {
			if l.got[text] == 0 {
				missing = text
			}
		}
		if missing == "" {
			got := l.got
			l.got = map[string]int{}
			l.mu.Unlock()
			return got
		}
		l.mu.Unlock()
		select {
		case <-l.arrived:
		case <-timeout:
			t.Fatalf("timed out waiting for datagram %q", missing)
		}
	}
}

// Each kind of fault drops exactly the datagrams that it should.
func TestKindsOfCuts(t *testing.T) {
	s := newSegment(t, 5)
	l := listen(t, s.Hosts)
	all := func(text string, passes func(from, to string, long bool) bool) map[string]bool {
		want := map[string]bool{}
		for _, from := range s.Names() {
			for _, to := range s.Names() {
				for _, size := range []string{"short", "long"} {
					if from != to && passes(from, to, size == "long") {
						want[fmt.Sprintf("%s>%s %s %s", from, to, text, size)] = true
					}
				}
			}
		}
		return want
	}
	everything := func(string, string, bool) bool { return true }
	l.send(t, "before") // also fills the ARP caches, which a fault would otherwise prevent
	l.await(t, all("before", everything))
	for _, k := range Kinds() {
		if k.Percent != 0 || k.Do != Drop || k.Match == tcp {
			continue // covered by TestShares and TestConnections
		}
		t.Run(k.Name, func(t *testing.T) {
			first := k.Minority(5)
			f := k.Between(s.Names()[:first], s.Names()[first:])
			hit := map[Pair]bool{}
			for _, p := range f.Pairs {
				hit[p] = true
			}
			cut, err := Inject(s.Switch, f)
			if err != nil {
				t.Fatal(err)
			}
			l.send(t, "during")
			if k.Match == udp { // TCP must still pass, so a dial to a closed port is refused
				if _, err := s.Hosts[0].Dial(t.Context(), s.Hosts[4], port); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("TCP dial while UDP is dropped: got %v, want ECONNREFUSED", err)
				}
			}
			want := all("during", func(from, to string, long bool) bool {
				return !hit[Pair{from, to}] || k.Name == "black-hole" && !long
			})
			got := l.await(t, want)
			proof, err := cut.Count()
			if err == nil {
				err = cut.Proves(proof)
			}
			if err != nil {
				t.Error(err)
			}
			if err := errors.Join(cut.Heal(), cut.Heal()); err != nil {
				t.Fatal(err)
			}
			l.send(t, "after")
			for text, n := range l.await(t, all("after", everything)) { // these arrive after any earlier datagram
				got[text] += n
			}
			for text := range got {
				if strings.Contains(text, "during") && !want[text] {
					t.Errorf("datagram %q arrived despite the fault", text)
				}
			}
		})
	}
}

// Probabilistic faults hit the configured share of frames.
func TestShares(t *testing.T) {
	s := newSegment(t, 3)
	l := listen(t, s.Hosts)
	l.send(t, "before")
	l.await(t, map[string]bool{"n1>n2 before long": true, "n2>n1 before long": true})
	for _, name := range []string{"loss-10", "loss-30", "repeat-30"} {
		t.Run(name, func(t *testing.T) {
			k, ok := KindOf(name)
			if !ok {
				t.Fatal("no such kind")
			}
			cut, err := Inject(s.Switch, k.Between(s.Names()[:1], s.Names()[1:]))
			if err != nil {
				t.Fatal(err)
			}
			for range 200 {
				l.send(t, name)
			}
			proof, err := cut.Count()
			if err == nil {
				err = cut.Proves(proof)
			}
			if err != nil {
				t.Error(err)
			}
			if err := cut.Heal(); err != nil {
				t.Fatal(err)
			}
			l.send(t, "after")
			received := 0
			for text, n := range l.await(t, map[string]bool{"n1>n2 after long": true, "n1>n3 after long": true, "n2>n1 after long": true,
				"n2>n3 after long": true, "n3>n1 after long": true, "n3>n2 after long": true}) {
				if strings.Contains(text, name) {
					received += n
				}
			}
			sent := 200 * 3 * 2 * 2
			want := sent - int(proof.Hit)
			if k.Do == Repeat {
				want = sent + int(proof.Hit)
			}
			if off := received - want; off < -5 || off > 5 { // the counters also include other frames, such as ARP
				t.Errorf("received %d datagrams of %d sent, but the counters imply %d", received, sent, want)
			}
		})
	}
}

// A dial fails while TCP is dropped, and a reset storm breaks an established
// connection.
func TestConnections(t *testing.T) {
	s := newSegment(t, 2)
	a, b := s.Hosts[0], s.Hosts[1]
	l, err := b.Listen(port)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer l.Close()
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { defer c.Close(); io.Copy(c, c) })
		}
	})
	conn, err := a.Dial(t.Context(), b, port)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	noTCP, _ := KindOf("no-tcp")
	cut, err := Inject(s.Switch, noTCP.Between([]string{"n1"}, []string{"n2"}))
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if c, err := a.Dial(short, b, port); err == nil {
		c.Close()
		t.Error("dial succeeded while TCP is dropped")
	}
	if c, err := cut.Count(); err != nil || c.Hit == 0 {
		t.Errorf("Count = %+v, %v", c, err)
	}
	if err := cut.Heal(); err != nil {
		t.Fatal(err)
	}

	storm, _ := KindOf("reset-storm")
	if cut, err = Inject(s.Switch, storm.Between([]string{"n1"}, []string{"n2"})); err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	for err = nil; err == nil; {
		if _, err = conn.Write([]byte("hello")); err == nil {
			_, err = io.ReadFull(conn, make([]byte, 5))
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) && !errors.Is(err, io.EOF) {
		t.Errorf("connection ended with %v, want a reset", err)
	}
	proof, err := cut.Count()
	if err == nil {
		err = cut.Proves(proof)
	}
	if err != nil {
		t.Error(err)
	}
	if err := cut.Heal(); err != nil {
		t.Fatal(err)
	}
}
