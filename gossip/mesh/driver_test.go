package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Run leaves no goroutine behind, even if dials are pending. The bubble fails the
// test otherwise.
func TestRunLeaksNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		d := c.start("d", 13, nil, a.Addr(), "127.0.0.1:1", "unknown.invalid:1")
		waitFullMesh(waitTimeout, a, b, d)
		c.net.Partition([]string{"a", "b"}, []string{"d"}) // dials hang
		d.sees(waitTimeout, StatusFailed, "a", "b")
		for _, n := range []*node{a, b, d} {
			n.kill()
			if _, open := <-n.Events(); open {
				t.Error("Events is still open after Run returned")
			}
			if err := n.Close(); err != nil {
				t.Errorf("close after Run: %v", err)
			}
			if err := n.Run(context.Background()); !errors.Is(err, ErrNotRunning) {
				t.Errorf("second Run: %v", err)
			}
		}
	})
}

func TestCloseWithoutRun(t *testing.T) {
	m, err := New(Config{Name: "a", Inc: 1, Bind: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Leave(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("leave: %v", err)
	}
	if ms := m.Members(); len(ms) != 1 || ms[0].Name != "a" {
		t.Errorf("members %v", ms)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := New(Config{Name: "a", Inc: 2, Bind: m.Addr()})
	if err != nil {
		t.Fatalf("the address is not free: %v", err)
	}
	again.Close()
	if err := m.Run(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("run after close: %v", err)
	}
}

func TestBadConfig(t *testing.T) {
	for name, c := range map[string]Config{
		"no name":   {Inc: 1},
		"name":      {Inc: 1, Name: "a/b"},
		"no inc":    {Name: "a"},
		"bind":      {Name: "a", Inc: 1, Bind: "127.0.0.1"},
		"seed":      {Name: "a", Inc: 1, Join: []string{"x"}},
		"role":      {Name: "a", Inc: 1, Roles: []string{"a,b"}},
		"tags":      {Name: "a", Inc: 1, Bind: "127.0.0.1:0", Zone: strings.Repeat("z", 600)},
		"advertise": {Name: "a", Inc: 1, Bind: "127.0.0.1:0", Advertise: "127.0.0.1:port"},
	} {
		if m, err := New(c); !errors.Is(err, ErrConfig) {
			t.Errorf("%s: got %v", name, err)
			if m != nil {
				m.Close()
			}
		}
	}
}

func TestAdvertise(t *testing.T) {
	for _, c := range []struct{ advertise, bind, want string }{
		{"", "127.0.0.1:0", "127.0.0.1:"},
		{"127.0.0.9", "127.0.0.1:0", "127.0.0.9:"},
		{"127.0.0.9:0", "0.0.0.0:0", "127.0.0.9:"},
		{"127.0.0.9:77", "0.0.0.0:0", "127.0.0.9:77"},
		{"localhost:77", "0.0.0.0:0", "127.0.0.1:77"},
	} {
		m, err := New(Config{Name: "a", Inc: 1, Bind: c.bind, Advertise: c.advertise})
		if err != nil {
			t.Errorf("%+v: %v", c, err)
			continue
		}
		if !strings.HasPrefix(m.Addr(), c.want) || strings.HasSuffix(m.Addr(), ":0") {
			t.Errorf("%+v: got %s", c, m.Addr())
		}
		m.Close()
	}
}

// With the default timings, a dead node and an unreachable one are usually detected
// after 5 s. The limit allows for the random order of probes.
func TestDefaultFailureDetectionTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := []*node{c.start("n0", 10, nil)}
		for i := 1; i < 5; i++ {
			nodes = append(nodes, c.start(fmt.Sprintf("n%d", i), uint64(10+i), nil, nodes[0].Addr()))
		}
		waitFullMesh(waitTimeout, nodes...)
		nodes[4].kill()
		c.net.Partition([]string{"n0", "n1", "n2"}, []string{"n3"})
		start := time.Now()
		for _, n := range nodes[:3] {
			n.sees(waitTimeout, StatusFailed, "n3", "n4")
		}
		took := time.Since(start)
		t.Logf("detected after %v", took)
		if took > 10*time.Second {
			t.Errorf("detected after %v", took)
		}
		for _, n := range nodes[:3] {
			n.mu.Lock()
			for _, e := range n.events {
				if e.Status == StatusFailed && e.Name != "n3" && e.Name != "n4" {
					t.Errorf("%s: healthy member %s was reported as failed", n.self.name, e.Name)
				}
			}
			n.mu.Unlock()
		}
	})
}

func TestReadSnapshot(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	if known, err := readSnapshot(path); err != nil || known != nil {
		t.Errorf("no file: %v, %v", known, err)
	}
	text := "alive: a 127.0.0.1:1\nalive: b 127.0.0.1:2\nnot-alive: a\nclock: 7\nalive: \nalive: x evil.example:3\nalive: b 127.0.0.1:4\n\x00\xff\nleave\nalive: torn 127.0"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	known, err := readSnapshot(path)
	if got := fmt.Sprint(known[0].name, known[0].addr, known[1].name, known[1].addr, len(known)); err != nil || got != "a127.0.0.1:1b127.0.0.1:42" {
		t.Errorf("got %s, %v", got, err)
	}
	for i := range maxFormer {
		text += fmt.Sprintf("\nalive: n%d 127.0.0.1:5", i)
	}
	os.WriteFile(path, []byte(text), 0o600)
	if known, _ = readSnapshot(path); len(known) != maxFormer || known[0].name != "n0" {
		t.Errorf("%d from %s", len(known), known[0].name)
	}
}

// A node without seeds rejoins from a new address after its peers have reaped it. It
// saw its peers fail before it stopped, so serf's own rejoin would have no member to
// contact.
func TestSnapshotRejoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		path := filepath.Join(t.TempDir(), "members.snapshot")
		reap := func(c *Config) { c.ReapAfter = 300 * time.Millisecond }
		keep := func(c *Config) { reap(c); c.SnapshotPath = path }
		a := c.start("a", 11, keep)
		b := c.start("b", 12, reap, a.Addr())
		waitFullMesh(waitTimeout, a, b)
		c.net.Partition([]string{"a"}, []string{"b"})
		a.sees(waitTimeout, StatusReaped, "b")
		b.sees(waitTimeout, StatusReaped, "a")
		a.kill()
		c.net.Heal()
		a = c.start("a", 13, keep)
		b.knows(waitTimeout, "a", 13)
		waitFullMesh(waitTimeout, a, b)
	})
}

// Many nodes can join through one seed at the same time without waiting for each other.
func TestParallelJoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := []*node{c.start("n0", 10, nil)}
		start := time.Now()
		for i := 1; i <= 8; i++ {
			nodes = append(nodes, c.start(fmt.Sprintf("n%d", i), uint64(10+i), nil, nodes[0].Addr()))
		}
		waitFullMesh(waitTimeout, nodes...)
		t.Logf("full mesh after %v", time.Since(start))
	})
}

// Most nodes restart at once, some on new addresses, and one stays dead. All nodes see
// the new processes, and the dead one is reaped everywhere and does not reappear.
func TestMassRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		// Detect failures in half the default time, and disable periodic push/pulls.
		// Two nodes that restart on new ports may each hear of the other while they
		// still list its old process as alive. They must find each other without a
		// push/pull.
		reap := func(c *Config) {
			c.Timings = Timings{ProbeInterval: 300 * time.Millisecond, PushPullInterval: time.Hour}
			c.ReapAfter = 2 * time.Second
		}
		nodes := []*node{c.start("n0", 10, reap)}
		for i := 1; i < 6; i++ {
			nodes = append(nodes, c.start(fmt.Sprintf("n%d", i), uint64(10+i), reap, nodes[0].Addr()))
		}
		waitFullMesh(waitTimeout, nodes...)
		for _, n := range nodes[1:] {
			n.kill()
		}
		live := []*node{nodes[0]}
		for i := 1; i < 5; i++ {
			live = append(live, c.start(fmt.Sprintf("n%d", i), uint64(20+i), func(c *Config) {
				reap(c)
				if i%2 == 0 {
					c.Bind = nodes[i].Addr()
				}
			}, nodes[0].Addr()))
		}
		for i := 1; i < 5; i++ {
			nodes[0].knows(waitTimeout, fmt.Sprintf("n%d", i), uint64(20+i))
		}
		waitFullMesh(waitTimeout, live...)
		nodes[0].sees(waitTimeout, StatusReaped, "n5")
		for _, n := range live {
			n.until("the dead node is reaped", waitTimeout, func() bool {
				for _, m := range n.Members() {
					if m.Name == "n5" {
						return false
					}
				}
				return true
			})
		}
		for _, n := range live {
			for _, m := range n.Members() {
				if m.Name == "n5" || m.Status != StatusAlive {
					t.Errorf("%s: %v", n.self.name, m)
				}
			}
		}
	})
}

// Garbage sent to the mesh port is counted and does not disturb the cluster.
func TestGarbage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, _ := c.startPair(nil)
		c.send(a.Addr(), []byte{magicByte, 1, 2})
		c.send(a.Addr(), []byte{99, 1, 2})
		c.send(a.Addr(), []byte{3, 1, 2}) // a malformed memberlist message
		for _, first := range [][]byte{{99}, {magicByte, 'x', 1, 2, 3, 4, 5, 6}, {22, 3, 1}, {6, 0xff}, appendHandshake(nil, 1, []byte{0, 9, 0, 0, 0, 0, 0, 0, 0, 1})} {
			tcp := c.dial(a.Addr())
			tcp.Write(first)
			if _, err := io.Copy(io.Discard, tcp); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%v: the stream is left open", first)
			}
		}
		a.until("counters", waitTimeout, func() bool {
			s := a.Stats()
			return s.PacketsOurs == 1 && s.PacketsUnknown == 1 && s.StreamsUnknown >= 3 && s.LinksRefused == 1
		})
		if s := a.Stats(); s.Links != 1 || s.Alive != 2 {
			t.Errorf("%+v", s)
		}
	})
}

func TestLatency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.net.SetDelay(testnet.Route{}, 40*time.Millisecond)
		a, _ := c.startPair(nil)
		a.until("round trip", waitTimeout, func() bool {
			for _, m := range a.Members() {
				if m.Name == "b" && m.RTT == 80*time.Millisecond {
					return true
				}
			}
			return false
		})
	})
}

// Links and membership recover within 4 s of the end of a long partition.
func TestLongPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := []*node{c.start("n0", 10, nil)}
		for i := 1; i < 5; i++ {
			nodes = append(nodes, c.start(fmt.Sprintf("n%d", i), uint64(10+i), nil, nodes[0].Addr()))
		}
		waitFullMesh(waitTimeout, nodes...)
		for _, cut := range []time.Duration{60 * time.Second, 20 * time.Second} {
			c.net.Partition([]string{"n0", "n1"}, []string{"n2", "n3", "n4"})
			time.Sleep(cut)
			c.net.Heal()
			start := time.Now()
			for i, n := range nodes {
				for j, o := range nodes {
					if i != j {
						n.linked(waitTimeout, o.self.name)
					}
				}
			}
			links := time.Since(start)
			waitFullMesh(waitTimeout, nodes...)
			took := time.Since(start)
			t.Logf("partition of %v: links after %v, membership after %v", cut, links, took)
			if took > 4*time.Second {
				t.Errorf("healed after %v", took)
			}
		}
	})
}

// A hello with a far-future incarnation is refused with refusedFuture and counted,
// whichever side dialed.
func TestFutureRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := New(Config{Name: "a", Inc: 1, Network: testnet.New(1).Host("a")})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		forged := hello{name: "b", inc: math.MaxUint64, addr: "127.0.0.1:1"}
		dialed, _ := memoryPair(t)
		var refused *refusedError
		if _, err := m.register(t.Context(), dialed, m.currentHello(), forged, true); !errors.As(err, &refused) || refused.code != refusedFuture {
			t.Errorf("dialed: got %v", err)
		}
		ours, theirs := memoryPair(t)
		if _, err := theirs.Write(appendHello(nil, forged)[1:]); err != nil {
			t.Fatal(err)
		}
		m.handleInbound(t.Context(), ours, func() {})
		if _, err := readHello(theirs); !errors.As(err, &refused) || refused.code != refusedFuture || refused.name != "a" {
			t.Errorf("answered: got %v", err)
		}
		if s := m.Stats(); s.LinksFuture != 2 || s.LinksRefused != 2 || s.Links != 0 {
			t.Errorf("counted %d of %d, %d links", s.LinksFuture, s.LinksRefused, s.Links)
		}
	})
}

// By the time Links delivers a link, all earlier links to the same peer are closed,
// even if many are registered concurrently.
func TestReplacedLinkIsClosed(t *testing.T) {
	m, err := New(Config{Name: "a", Inc: 1, Bind: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var delivery, makers sync.WaitGroup
	delivery.Go(func() { m.deliver(ctx) })
	defer delivery.Wait()
	defer cancel()

	const makersN, each = 8, 200
	for i := range makersN {
		makers.Go(func() {
			for n := range each {
				conn, other := net.Pipe()
				inc := uint64(1 + n*makersN + i)
				if _, err := m.register(ctx, conn, m.currentHello(), hello{name: "b", inc: inc, addr: "127.0.0.1:1"}, false); err != nil && !errors.Is(err, ErrRefused) {
					t.Errorf("register: %v", err)
				}
				other.Close()
			}
		})
	}
	made := make(chan struct{})
	go func() {
		makers.Wait()
		close(made)
	}()
	var given []*Link
	take := func(l *Link) {
		for _, old := range given {
			if old.Err() == nil {
				t.Errorf("the link of incarnation %d is still open when that of %d is delivered", old.Peer.Inc, l.Peer.Inc)
			}
		}
		given = append(given, l)
	}
	for going := true; going; {
		select {
		case l := <-m.Links():
			take(l)
		case <-made:
			going = false
		}
	}
	for len(given) == 0 || given[len(given)-1].Peer.Inc != makersN*each { // wait for the newest link, which is never replaced
		select {
		case l := <-m.Links():
			take(l)
		case <-time.After(waitTimeout):
			t.Fatalf("%d links delivered, but not the newest one", len(given))
		}
	}
	if last := given[len(given)-1]; last.Err() != nil {
		t.Errorf("the last link: %v", last.Err())
	}
}

// A peer that does not read delays sendBye by at most byeTimeout, and does not affect
// the other peers.
func TestByeToStalledPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, err := New(Config{Name: "a", Inc: 1, Network: testnet.New(1).Host("a")})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		peers := make(map[string]net.Conn)
		for _, name := range []string{"b", "c", "d", "e"} {
			var conn net.Conn
			conn, peers[name] = net.Pipe() // unbuffered: writes block until the other end reads
			if _, err := m.register(t.Context(), conn, m.currentHello(), hello{name: name, inc: 1, addr: "127.0.0.1:1"}, false); err != nil {
				t.Fatal(err)
			}
		}
		got := make(chan error, 1)
		go func() { // only peer d reads
			_, err := io.ReadFull(peers["d"], make([]byte, frameHead))
			got <- err
		}()
		start := time.Now()
		m.sendBye()
		if took := time.Since(start); took != byeTimeout {
			t.Errorf("took %v", took)
		}
		if err := <-got; err != nil {
			t.Errorf("the reading peer got no frameBye: %v", err)
		}
		if m.byName["d"].Err() != nil || m.byName["b"].Err() == nil {
			t.Errorf("links: %v, %v", m.byName["d"].Err(), m.byName["b"].Err())
		}
	})
}
