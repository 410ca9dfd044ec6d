package api

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	mapSteps = flag.Int("map.steps", tier.Size(30_000, 1_000_000), "writes of TestMapEqualsTheStore")
	mapSeed  = flag.Uint64("map.seed", 0, "seed of TestMapEqualsTheStore; 0 for the tier's default")
)

// A mapNode is a node with one keyspace and an API server.
type mapNode struct {
	*cluster
	ks     client.Keyspace
	server *Server
	served chan error

	mu   sync.Mutex // protects the fields below
	addr string     // empty while the node is unreachable
}

func (n *mapNode) setAddr(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addr = addr
}

func (n *mapNode) serve(t *testing.T) (addr string) {
	ln := listen(t)
	s := NewServer(n, Options{})
	n.server, n.served = s, make(chan error, 1)
	go func() { n.served <- s.Serve(ln) }()
	return ln.Addr().String()
}

func (n *mapNode) stop(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := errors.Join(n.server.Shutdown(ctx), <-n.served); err != nil {
		t.Error(err)
	}
}

func newMapNode(t *testing.T, i int) *mapNode {
	c := newCluster(t, crdt.Inc((i+1)<<22))
	ks, err := c.Keyspace(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	return &mapNode{cluster: c, ks: ks}
}

// A mapWorld holds the nodes, the client that connects to all of them, and the changes
// that its Map has reported.
type mapWorld struct {
	t     *testing.T
	rng   *rand.Rand
	nodes []*mapNode

	mu       sync.Mutex // protects the fields below
	conns    []net.Conn
	shown    map[string]*client.Entry
	sentinel string // the value that ends a round
	served   int    // the node from which the sentinel arrived
	stall    chan struct{}

	ended chan string // receives the sentinel
}

func (w *mapWorld) dial(ctx context.Context, name string) (net.Conn, error) {
	var i int
	fmt.Sscanf(name, "n%d", &i)
	n := w.nodes[i]
	n.mu.Lock()
	addr := n.addr
	n.mu.Unlock()
	if addr == "" {
		return nil, errors.New("down")
	}
	c, err := loopbackOf(w.t).DialTCP(ctx, addr)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns = append(w.conns, c)
	return c, nil
}

// cut breaks all connections.
func (w *mapWorld) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		c.Close()
	}
	w.conns = nil
}

// change is the Map's OnChange. It checks that each change is real, and that Prev is
// the pointer of the previous Next.
func (w *mapWorld) change(c client.MapChange) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, had := w.shown[c.Key]
	switch {
	case c.Prev == nil && c.Next == nil, c.Prev != before:
		w.t.Errorf("change of %q from %+v to %+v, shown was %v", c.Key, c.Prev, c.Next, before)
	case had && c.Next != nil && c.Next.Version == before.Version:
		w.t.Errorf("change of %q to the version %v that it had", c.Key, before.Version)
	}
	if c.Next == nil {
		delete(w.shown, c.Key)
		return
	}
	w.shown[c.Key] = c.Next
	value, node, _ := strings.Cut(string(c.Next.Value), "@")
	if value == w.sentinel && value != "" {
		fmt.Sscan(node, &w.served)
		w.ended <- value
	}
	if stall := w.stall; stall != nil {
		w.mu.Unlock()
		<-stall
		w.mu.Lock()
	}
}

// Writes go to nodes with entirely different contents, while the client is
// disconnected, moved to another node, drained, and stalled for longer than its credit
// and the change log last. Every change that the Map reports must be real, and whenever
// the writers pause, the Map must equal its current node.
func TestMapEqualsTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		steps, seed := *mapSteps, *mapSeed
		if seed == 0 {
			seed = tier.Seed(t)
		}
		t.Logf("reproduce with -map.seed=%d -map.steps=%d", seed, steps)
		w := &mapWorld{t: t, rng: rand.New(rand.NewPCG(seed, 1)), shown: make(map[string]*client.Entry), ended: make(chan string, 64)}
		for i := range 3 {
			n := newMapNode(t, i)
			n.addr = n.serve(t)
			w.nodes = append(w.nodes, n)
			defer func() { n.stop(t) }()
		}
		c, err := client.Dial(t.Context(), "n0,n1,n2", &client.DialOptions{DialTo: w.dial, MaxBackoff: 20 * time.Millisecond, WatchBuffer: 16 << 10})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		remote, err := c.Keyspace(t.Context(), "k")
		if err != nil {
			t.Fatal(err)
		}
		m := client.NewMap(remote, "m/", &client.MapOptions{OnChange: w.change, MaxBackoff: 20 * time.Millisecond})
		defer m.Close()

		var cuts, moves, drains, stalls, checks int
		down, upAt, resumeAt := -1, 0, 0
		// Check soon after each fault, before later writes to the same keys mask a
		// missed change.
		checkAt := 1 + w.rng.IntN(2000)
		bring := func() {
			if down >= 0 {
				w.nodes[down].setAddr(w.nodes[down].serve(t))
				down = -1
			}
			if w.stall != nil {
				w.mu.Lock()
				close(w.stall)
				w.stall = nil
				w.mu.Unlock()
			}
		}
		defer bring()
		for i := 1; i <= steps && !t.Failed(); i++ {
			w.write(i)
			advanceClock(i)
			switch {
			case i == checkAt || i == steps:
				bring()
				w.check(m, i)
				checks++
				checkAt = i + 1 + w.rng.IntN(2000)
			case i == resumeAt && w.stall != nil:
				w.mu.Lock()
				close(w.stall)
				w.stall = nil
				w.mu.Unlock()
			case i >= upAt && down >= 0:
				w.nodes[down].setAddr(w.nodes[down].serve(t))
				down = -1
			}
			switch w.rng.IntN(1000) {
			case 0:
				w.cut()
				cuts++
			case 1, 2:
				if down < 0 {
					fmt.Sscanf(c.Addr(), "n%d", &down)
					w.nodes[down].setAddr("")
					if w.rng.IntN(2) == 0 {
						w.cut()
						moves++
					} else {
						drains++
					}
					w.nodes[down].stop(t)
					upAt = i + w.rng.IntN(300)
				}
			case 3:
				if w.stall == nil {
					w.mu.Lock()
					w.stall = make(chan struct{})
					w.mu.Unlock()
					stalls++
					resumeAt = i + 1 + w.rng.IntN(2000)
					if w.rng.IntN(100) == 0 { // stall until the change log overflows
						resumeAt = i + 250_000
						checkAt = resumeAt + 1 + w.rng.IntN(2000)
					}
				}
			}
		}
		t.Logf("%d cuts, %d nodes lost, %d drained, %d stalls, %d checks", cuts, moves, drains, stalls, checks)
		if steps >= 30_000 && (cuts == 0 || moves == 0 || drains == 0 || stalls == 0 || checks == 0) {
			t.Error("not every kind of fault was injected")
		}
	})
}

// advanceClock lets a millisecond pass after every 50th write. Without it the virtual
// clock would stand still, and a disconnected client would never redial.
func advanceClock(write int) {
	if write%50 == 0 {
		time.Sleep(time.Millisecond)
	}
}

// write changes one key on one node, occasionally outside the Map's prefix.
func (w *mapWorld) write(i int) {
	k := w.nodes[w.rng.IntN(len(w.nodes))].ks
	key := fmt.Sprintf("m/%03d", w.rng.IntN(400))
	if w.rng.IntN(10) == 0 {
		key = "mm/other"
	}
	var err error
	if w.rng.IntN(3) == 0 {
		_, err = k.Delete(context.Background(), key, nil)
	} else {
		_, err = k.Put(context.Background(), key, fmt.Appendf(nil, "v%d", i), nil)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// check waits until the Map has caught up with its node, and compares the two.
func (w *mapWorld) check(m *client.Map, step int) {
	for round := 0; ; round++ {
		sentinel := fmt.Sprintf("end %d %d", step, round)
		w.mu.Lock()
		w.sentinel = sentinel
		w.mu.Unlock()
		for i, n := range w.nodes {
			if _, err := n.ks.Put(context.Background(), "m/~", fmt.Appendf(nil, "%s@%d", sentinel, i), nil); err != nil {
				w.t.Fatal(err)
			}
		}
		select {
		case at := <-w.ended:
			if at != sentinel { // left over from the previous round, on another node
				continue
			}
		case <-time.After(60 * time.Second):
			since, stale := m.Stale()
			w.t.Fatalf("step %d: the map did not catch up: stale %v since %v, %v", step, stale, since, m.Err())
		}
		if _, stale := m.Stale(); !stale {
			break
		}
	}
	synctest.Wait() // the map applies a snapshot before it has reported all of its changes
	w.mu.Lock()
	defer w.mu.Unlock()
	got := make(map[string]client.Version)
	for e := range m.Range("") {
		got[e.Key] = e.Version
		if one, ok := m.Get(e.Key); !ok || one.Version != e.Version || w.shown[e.Key] == nil || w.shown[e.Key].Version != e.Version {
			w.t.Errorf("step %d: %q is %v in Range, %v in Get, %v by its changes", step, e.Key, e.Version, one.Version, w.shown[e.Key])
		}
	}
	want, node := 0, w.served
	for e, err := range w.nodes[node].ks.List(context.Background(), "m/", nil) {
		if err != nil {
			w.t.Fatal(err)
		}
		if want++; got[e.Key] != e.Version {
			w.t.Errorf("step %d: the map has %v of %q, node %d has %v", step, got[e.Key], e.Key, node, e.Version)
		}
	}
	if len(got) != want || m.Len() != want || len(w.shown) != want {
		w.t.Errorf("step %d: the map has %d entries, by Len %d, by its changes %d; node %d has %d", step, len(got), m.Len(), len(w.shown), node, want)
	}
}
