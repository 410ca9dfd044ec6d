package faultnet

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Network holds the faults between a set of named nodes. Create one with [New]. It is
// safe for concurrent use.
type Network struct {
	mu      sync.Mutex            // protects the fields below
	owner   map[string]string     // "tcp host:port" or "udp host:port" → node
	group   map[string]int        // partition group of each node; unlisted nodes are in group 0
	cuts    map[direction]Traffic // protocols that Cut has blocked, per direction
	latency time.Duration
	pair    map[[2]string]time.Duration
	loss    float64
	rand    *rand.Rand
	changed chan struct{} // closed and replaced whenever the faults change
	linger  []*conn       // connections closed during a cut, whose peers must not see the close yet
}

// New returns a network without faults. seed makes packet loss reproducible.
func New(seed uint64) *Network {
	return &Network{
		owner: make(map[string]string), group: make(map[string]int), cuts: make(map[direction]Traffic), pair: make(map[[2]string]time.Duration),
		rand: rand.New(rand.NewPCG(seed, 0xFA)), changed: make(chan struct{}),
	}
}

// Node returns the endpoint through which the named node opens its sockets. The
// endpoint implements mesh.Network.
func (n *Network) Node(name string) *Endpoint { return &Endpoint{net: n, name: name} }

// Partition splits the network so that nodes can reach only the nodes in their own
// group. All unlisted nodes form one more group. The new partition replaces any
// previous one. If a node is in two groups, Partition returns an error and changes
// nothing.
func (n *Network) Partition(groups ...[]string) error {
	group := make(map[string]int)
	for i, g := range groups {
		for _, name := range g {
			if at, ok := group[name]; ok && at != i+1 {
				return fmt.Errorf("faultnet: cannot partition the network: node %q is in two groups", name)
			}
			group[name] = i + 1
		}
	}
	n.change(func() { n.group = group })
	return nil
}

// Traffic is a set of protocols.
type Traffic uint8

// The protocols that can be cut.
const (
	Packets Traffic = 1 << iota // UDP
	Streams                     // TCP
	All     = Packets | Streams
)

// A direction is the path from one node to another. An empty name matches every node.
type direction struct{ from, to string }

// Cut blocks the given protocols from one node to another, in that direction only and
// in addition to any partition. An empty name matches every node. An established TCP
// connection keeps working in the other direction, but a dial needs both directions.
func (n *Network) Cut(from, to string, what Traffic) {
	n.change(func() { n.cuts[direction{from, to}] |= what })
}

// Mend undoes a Cut between the same two nodes in the same direction, for the given
// protocols.
func (n *Network) Mend(from, to string, what Traffic) {
	n.change(func() {
		if n.cuts[direction{from, to}] &^= what; n.cuts[direction{from, to}] == 0 {
			delete(n.cuts, direction{from, to})
		}
	})
}

// isCut reports whether a partition or a Cut blocks the given traffic from one node to
// another. n.mu must be held.
func (n *Network) isCut(from, to string, what Traffic) bool {
	if from == to {
		return false
	}
	if n.group[from] != n.group[to] {
		return true
	}
	if len(n.cuts) == 0 {
		return false
	}
	return (n.cuts[direction{from, to}]|n.cuts[direction{from, ""}]|n.cuts[direction{"", to}])&what != 0
}

// Heal removes the partition, all cuts, all latency and all packet loss.
func (n *Network) Heal() {
	n.change(func() {
		n.group, n.cuts, n.pair = make(map[string]int), make(map[direction]Traffic), make(map[[2]string]time.Duration)
		n.latency, n.loss = 0, 0
	})
}

// SetLatency delays all traffic between different nodes by d in each direction.
// SetPairLatency takes precedence.
func (n *Network) SetLatency(d time.Duration) { n.change(func() { n.latency = max(d, 0) }) }

// SetPairLatency delays everything between a and b by d in each direction.
func (n *Network) SetPairLatency(a, b string, d time.Duration) {
	n.change(func() { n.pair[pairOf(a, b)] = max(d, 0) })
}

// SetLoss drops each UDP packet between different nodes with probability p. It does not
// affect TCP.
func (n *Network) SetLoss(p float64) { n.change(func() { n.loss = p }) }

func pairOf(a, b string) [2]string {
	p := [2]string{a, b}
	slices.SortFunc(p[:], cmp.Compare[string])
	return p
}

func (n *Network) change(f func()) {
	n.mu.Lock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
	linger := n.linger
	n.linger = nil
	n.mu.Unlock()
	for _, c := range linger {
		c.finish()
	}
}

// deferClose reports whether the path to c's peer is cut. If so, it arranges for
// c.finish to be called again after the next change of faults.
func (n *Network) deferClose(c *conn) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	to, ok := n.owner["tcp "+c.RemoteAddr().String()]
	if !ok || !n.isCut(c.end.name, to, Streams) {
		return false
	}
	n.linger = append(n.linger, c)
	return true
}

// A path describes the faults between a node and a remote address at one moment. The
// channel changed is closed when the description may be out of date.
type path struct {
	cut     bool
	cutBack bool // the reverse direction is cut
	delay   time.Duration
	lossy   bool
	changed <-chan struct{}
}

func (n *Network) path(from, network, addr string) path {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := path{changed: n.changed}
	to, ok := n.owner[network+" "+addr]
	if !ok || to == from {
		return p
	}
	what := Packets
	if network == "tcp" {
		what = Streams
	}
	p.cut, p.cutBack = n.isCut(from, to, what), n.isCut(to, from, what)
	if p.delay, ok = n.pair[pairOf(from, to)]; !ok {
		p.delay = n.latency
	}
	p.lossy = network == "udp" && n.loss > 0 && n.rand.Float64() < n.loss
	return p
}

func (n *Network) claim(network, addr, name string) {
	n.mu.Lock()
	n.owner[network+" "+addr] = name
	n.mu.Unlock()
}

// release forgets that the named node owns addr, unless another node has claimed it
// since.
func (n *Network) release(network, addr, name string) {
	n.mu.Lock()
	if n.owner[network+" "+addr] == name {
		delete(n.owner, network+" "+addr)
	}
	n.mu.Unlock()
}

// An Endpoint opens the sockets of one node, subject to the faults of its [Network].
type Endpoint struct {
	net  *Network
	name string
}

// ListenTCP implements mesh.Network.
func (e *Endpoint) ListenTCP(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	e.net.claim("tcp", l.Addr().String(), e.name)
	return &listener{Listener: l, end: e}, nil
}

// ListenUDP implements mesh.Network.
func (e *Endpoint) ListenUDP(addr string) (net.PacketConn, error) {
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	e.net.claim("udp", c.LocalAddr().String(), e.name)
	return newPacketConn(c, e), nil
}

// DialTCP implements mesh.Network. During a partition it blocks until the partition
// heals or ctx is done. If latency is set, dialing takes one round trip.
func (e *Endpoint) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	for {
		p := e.net.path(e.name, "tcp", addr)
		if p.cut || p.cutBack {
			select {
			case <-p.changed:
				continue
			case <-ctx.Done():
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
			}
		}
		if err := wait.Sleep(ctx, 2*p.delay); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
		break
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	local := c.LocalAddr().String()
	e.net.claim("tcp", local, e.name)
	return newConn(c, e, func() { e.net.release("tcp", local, e.name) }), nil
}

type listener struct {
	net.Listener
	end  *Endpoint
	once sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newConn(c, l.end, func() {}), nil
}

func (l *listener) Close() error {
	l.once.Do(func() { l.end.net.release("tcp", l.Addr().String(), l.end.name) })
	return l.Listener.Close()
}
