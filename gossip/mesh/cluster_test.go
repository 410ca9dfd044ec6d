package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const (
	// waitTimeout limits how long a test waits for something that should happen soon.
	waitTimeout = 20 * time.Second
	// latency is the one-way delay of the test network.
	latency = 100 * time.Microsecond
	// meshPort is the port at which nodes that serve as well-known seeds listen.
	meshPort = 7950
)

// scaled is tier.Size with a smaller size for the race detector.
func scaled[T any](race, normal, long T) T {
	if tier.Race {
		normal = race
	}
	return tier.Size(normal, long)
}

// A node is a running Mesh that records its events and reads its links until they
// close.
type node struct {
	*Mesh
	t      *testing.T
	stop   context.CancelFunc
	result chan error

	mu     sync.Mutex // protects the fields below
	latest map[string]Member
	events []Member
	links  map[string]*Link
	frames map[string]int // number of frames received, by peer name
	change chan struct{}
}

// A cluster starts nodes with the default timings.
type cluster struct {
	t       *testing.T
	net     *testnet.Network // if nil, nodes use real sockets on the loopback interface
	started atomic.Int32
}

// newCluster returns a cluster on an in-memory network. It must be called in a
// synctest bubble, which fails the test if a goroutine outlives the nodes.
func newCluster(t *testing.T) *cluster {
	// A bubble starts in 2000, the zero point of SWIM incarnation numbers.
	time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
	// memberlist does not wait for its goroutines; they exit with their probes.
	t.Cleanup(func() { time.Sleep(waitTimeout) })
	c := &cluster{t: t, net: testnet.New(1)}
	c.net.SetDelay(testnet.Route{}, latency)
	return c
}

func logTo(t *testing.T, name string) *slog.Logger {
	if os.Getenv("MESH_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", name)
}

// start runs a node on the host of the same name, at a port that no other node
// has had. edit, if not nil, may change its configuration.
func (c *cluster) start(name string, inc uint64, edit func(*Config), seeds ...string) *node {
	c.t.Helper()
	cfg := Config{
		Name: name, Cluster: "test", Bind: "127.0.0.1:0", Inc: inc, Join: seeds,
		Logger: logTo(c.t, name),
	}
	if c.net != nil {
		host := c.net.Host(name)
		cfg.Network, cfg.Bind = host, host.Addr(uint16(9000+c.started.Add(1)))
	}
	if edit != nil {
		edit(&cfg)
	}
	m, err := New(cfg)
	if err != nil {
		c.t.Fatalf("start %s: %v", name, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n := &node{
		Mesh: m, t: c.t, stop: cancel, result: make(chan error, 1),
		latest: make(map[string]Member), links: make(map[string]*Link), frames: make(map[string]int), change: make(chan struct{}),
	}
	go func() { n.result <- m.Run(ctx) }()
	go func() {
		for e := range m.Events() {
			n.update(func() {
				n.latest[e.Member.Name] = e.Member
				n.events = append(n.events, e.Member)
			})
		}
	}()
	go func() {
		for l := range m.Links() {
			n.update(func() { n.links[l.Peer.Name] = l })
			go n.read(l)
		}
	}()
	c.t.Cleanup(n.kill)
	return n
}

// startPair starts a and b with the incarnations 11 and 12, and waits until they are linked.
func (c *cluster) startPair(edit func(*Config)) (a, b *node) {
	c.t.Helper()
	a = c.start("a", 11, edit)
	b = c.start("b", 12, edit, a.Addr())
	waitFullMesh(waitTimeout, a, b)
	return a, b
}

// startTrio is like startPair, with a third node d whose incarnation is 13.
func (c *cluster) startTrio(edit func(*Config)) (a, b, d *node) {
	c.t.Helper()
	a = c.start("a", 11, edit)
	b = c.start("b", 12, edit, a.Addr())
	d = c.start("d", 13, edit, a.Addr())
	waitFullMesh(waitTimeout, a, b, d)
	return a, b, d
}

// nameOf returns the name of the i-th node, which is also that of its host.
func nameOf(i int) string { return fmt.Sprintf("n%03d", i) }

// addrOf returns an address on the host of the i-th node.
func (c *cluster) addrOf(i int, port uint16) string { return c.net.Host(nameOf(i)).Addr(port) }

// startAt starts the i-th node at the given port.
func (c *cluster) startAt(i int, inc uint64, port uint16, edit func(*Config), seeds ...string) *node {
	c.t.Helper()
	return c.start(nameOf(i), inc, func(cfg *Config) {
		cfg.Bind = c.addrOf(i, port)
		if edit != nil {
			edit(cfg)
		}
	}, seeds...)
}

// outsider returns a host that runs no node, from which tests send raw traffic.
func (c *cluster) outsider() *testnet.Host { return c.net.Host("outsider") }

// dial opens a stream from the outsider host. It has a deadline, and is closed when the
// test ends.
func (c *cluster) dial(addr string) net.Conn {
	c.t.Helper()
	conn, err := c.outsider().DialTCP(c.t.Context(), addr)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return conn
}

// send sends a packet from the outsider host.
func (c *cluster) send(addr string, packet []byte) {
	conn := must(c.outsider().ListenUDP(":0"))
	defer conn.Close()
	must(conn.WriteTo(packet, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))))
}

func (n *node) update(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.change)
	n.change = make(chan struct{})
}

func (n *node) read(l *Link) {
	var buf []byte
	for {
		b, err := l.ReadFrame(buf)
		if err != nil {
			n.update(func() {
				if n.links[l.Peer.Name] == l {
					delete(n.links, l.Peer.Name)
				}
			})
			return
		}
		buf = b
		n.update(func() { n.frames[l.Peer.Name]++ })
	}
}

// kill stops the node without leaving, and waits for Run to return. It may be called
// more than once.
func (n *node) kill() {
	n.stop()
	select {
	case err := <-n.result:
		n.result <- err
	case <-time.After(10 * time.Second):
		n.t.Errorf("%s does not stop", n.self.name)
	}
}

// until waits for cond, which it calls with n.mu held, and returns the elapsed time. It
// fails the test after within.
func (n *node) until(what string, within time.Duration, cond func() bool) time.Duration {
	n.t.Helper()
	start := time.Now()
	timeout := time.After(within)
	for {
		n.mu.Lock()
		ok, change := cond(), n.change
		n.mu.Unlock()
		if ok {
			return time.Since(start)
		}
		select {
		case <-change:
		case <-time.After(20 * time.Millisecond): // poll too: some conditions change without an event
		case <-timeout:
			n.t.Fatalf("%s: timed out after %v waiting for: %s; members %v", n.self.name, within, what, n.Members())
		}
	}
}

func (n *node) sees(within time.Duration, s Status, names ...string) time.Duration {
	n.t.Helper()
	return n.until(s.String()+" "+strings.Join(names, ","), within, func() bool {
		return !slices.ContainsFunc(names, func(name string) bool { return n.latest[name].Status != s })
	})
}

func (n *node) linked(within time.Duration, names ...string) time.Duration {
	n.t.Helper()
	return n.until("links to "+strings.Join(names, ","), within, func() bool {
		return !slices.ContainsFunc(names, func(name string) bool { return n.links[name] == nil })
	})
}

func (n *node) knows(within time.Duration, name string, inc uint64) time.Duration {
	n.t.Helper()
	return n.until("new incarnation of "+name, within, func() bool {
		return n.latest[name].Inc == inc && n.latest[name].Status == StatusAlive
	})
}

// losesNameTo waits until Run returns ErrNameTaken with the address of winner.
func (n *node) losesNameTo(within time.Duration, winner *node) {
	n.t.Helper()
	select {
	case err := <-n.result:
		n.result <- err
		if !errors.Is(err, ErrNameTaken) || !strings.Contains(err.Error(), winner.Addr()) {
			n.t.Errorf("Run returned %v, want ErrNameTaken with the address %s", err, winner.Addr())
		}
	case <-time.After(within):
		n.t.Fatalf("both processes named %s are still running", n.self.name)
	}
}

// waitFullMesh waits until every node sees all others as alive and has a link to each.
func waitFullMesh(within time.Duration, nodes ...*node) {
	for _, n := range nodes {
		n.t.Helper()
		var others []string
		for _, o := range nodes {
			if o != n {
				others = append(others, o.self.name)
			}
		}
		n.sees(within, StatusAlive, others...)
		n.linked(within, others...)
	}
}

// The types of the memberlist messages that tests forge.
const (
	pingMessage        = 0
	suspectMessageType = 3
	aliveMessageType   = 4
	deadMessageType    = 5
)

// A suspectMessage is the body of a suspect or dead message.
type suspectMessage struct {
	Incarnation uint32
	Node, From  string
}

func memberlistMessage(kind byte, message any) []byte {
	return append([]byte{kind}, must(msgpack.Marshal(message))...)
}

// inject makes the node receive a message, even if the network drops all packets.
func (n *node) inject(kind byte, message any) {
	n.swim.HandlePacket(memberlistMessage(kind, message), &net.UDPAddr{}, time.Now())
}

// accuse makes two nodes receive the first one's suspicion of the named member. memberlist's
// queue occasionally loses a message, so a suspicion with a single source may not spread.
func accuse(name string, incarnation uint32, accuser, witness *node) {
	for _, n := range []*node{accuser, witness} {
		n.inject(suspectMessageType, suspectMessage{Incarnation: incarnation, Node: name, From: accuser.self.name})
	}
}
