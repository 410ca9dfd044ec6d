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

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/segment"
)

const port = 7000

// newSegment makes hosts, or skips the test, loudly, where there can be none.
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

// listeners is a socket of datagrams at every host, and what each received.
type listeners struct {
	hosts []segment.Host
	conns []*net.UDPConn
	wg    sync.WaitGroup
	mu    sync.Mutex
	got   map[string]int // "n1>n2 text" → how often
	come  chan struct{}  // has a token after an arrival
}

func listen(t *testing.T, hosts []segment.Host) *listeners {
	t.Helper()
	l := &listeners{hosts: hosts, got: map[string]int{}, come: make(chan struct{}, 1)}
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
				select {
				case l.come <- struct{}{}:
				default:
				}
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

// send sends a text from every host to every other, as a short datagram and as one of 1,200 bytes.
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

// await returns once every wanted text has come, and what has come then.
func (l *listeners) await(t *testing.T, want map[string]bool) map[string]int {
	t.Helper()
	late := time.After(20 * time.Second)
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
		case <-l.come:
		case <-late:
			t.Fatalf("%q has not come", missing)
		}
	}
}

// Every kind of cut stops what it says, and nothing else.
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
	l.send(t, "before") // and hosts learn each other's addresses, which no cut is to hide
	l.await(t, all("before", everything))
	for _, k := range Kinds() {
		if k.Percent != 0 || k.Do != Drop || k.Match == tcp {
			continue // below
		}
		t.Run(k.Name, func(t *testing.T) {
			first := k.Minority(5)
			f := k.Between(s.Names()[:first], s.Names()[first:])
			hit := map[Pair]bool{}
			for _, p := range f.Pairs {
				hit[p] = true
			}
			cut, err := Inflict(s.Switch, f)
			if err != nil {
				t.Fatal(err)
			}
			l.send(t, "during")
			if k.Match == udp { // which leaves connections alone: the answer is that nobody listens
				if _, err := s.Hosts[0].Dial(t.Context(), s.Hosts[4], port); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("TCP beside it: %v", err)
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
			for text, n := range l.await(t, all("after", everything)) { // behind all that was sent before
				got[text] += n
			}
			for text := range got {
				if strings.Contains(text, "during") && !want[text] {
					t.Errorf("%q came in spite of the cut", text)
				}
			}
		})
	}
}

// Kinds that hit a share of the frames hit that share.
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
			cut, err := Inflict(s.Switch, k.Between(s.Names()[:1], s.Names()[1:]))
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
			came := 0
			for text, n := range l.await(t, map[string]bool{"n1>n2 after long": true, "n1>n3 after long": true, "n2>n1 after long": true,
				"n2>n3 after long": true, "n3>n1 after long": true, "n3>n2 after long": true}) {
				if strings.Contains(text, name) {
					came += n
				}
			}
			sent := 200 * 3 * 2 * 2
			want := sent - int(proof.Hit)
			if k.Do == Repeat {
				want = sent + int(proof.Hit)
			}
			if off := came - want; off < -5 || off > 5 { // what is no datagram, such as a question for an address, is hit as well
				t.Errorf("%d datagrams came of %d, the counters say %d", came, sent, want)
			}
		})
	}
}

// A connection does not begin while TCP is cut, and one that lives ends in a storm of resets.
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
	cut, err := Inflict(s.Switch, noTCP.Between([]string{"n1"}, []string{"n2"}))
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if c, err := a.Dial(short, b, port); err == nil {
		c.Close()
		t.Error("there is a new connection without TCP")
	}
	if c, err := cut.Count(); err != nil || c.Hit == 0 {
		t.Errorf("Count = %+v, %v", c, err)
	}
	if err := cut.Heal(); err != nil {
		t.Fatal(err)
	}

	storm, _ := KindOf("reset-storm")
	if cut, err = Inflict(s.Switch, storm.Between([]string{"n1"}, []string{"n2"})); err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	for err = nil; err == nil; {
		if _, err = conn.Write([]byte("hello")); err == nil {
			_, err = io.ReadFull(conn, make([]byte, 5))
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) && !errors.Is(err, io.EOF) {
		t.Errorf("the connection ended by %v, want a reset", err)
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
