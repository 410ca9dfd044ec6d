package testnet

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// A Network connects hosts. It is safe for concurrent use.
type Network struct {
	// mu protects the fields below, and the mutable fields of all hosts and
	// sockets. It is never held while waiting.
	mu       sync.Mutex
	hosts    map[string]*Host
	byIP     map[netip.Addr]*Host
	services map[string]*Service
	pipes    map[*pipe]struct{} // both directions of all open connections
	rand     *rand.Rand
	changed  chan struct{} // closed and replaced when a fault changes

	group      map[string]int // side of the partition by host name; 0 if not listed
	blocked    rules[bool]
	delay      rules[time.Duration]
	loss       rules[float64]
	streamLoss rules[float64]
	mtu        rules[int]
	filters    []*Filter

	sent uint64 // bytes that hosts have written to other hosts
}

// New returns a network without hosts, faults or delay. The seed drives packet
// loss.
func New(seed uint64) *Network {
	return &Network{
		hosts:    make(map[string]*Host),
		byIP:     make(map[netip.Addr]*Host),
		services: make(map[string]*Service),
		pipes:    make(map[*pipe]struct{}),
		rand:     rand.New(rand.NewPCG(seed, 0)),
		changed:  make(chan struct{}),
	}
}

// Host returns the host with the given name. A new host gets the next address in
// 127.1.0.0/16, so that a node accepts it as loopback, and a dial that bypasses
// the test network by accident stays on the machine.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.hosts[name]; h != nil {
		return h
	}
	i := len(n.hosts)
	return n.addHost(name, netip.AddrFrom4([4]byte{127, 1, byte(i / 250), byte(i%250 + 1)}))
}

// HostAt adds a host with the given IP address. It panics if the name or the
// address is in use.
func (n *Network) HostAt(name, ip string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addHost(name, netip.MustParseAddr(ip))
}

func (n *Network) addHost(name string, ip netip.Addr) *Host {
	if n.hosts[name] != nil || n.byIP[ip] != nil {
		panic(fmt.Sprintf("testnet: host %q or address %v is in use", name, ip))
	}
	h := newHost(n, name, ip)
	n.hosts[name], n.byIP[ip] = h, h
	n.wakeAll() // a dial may be waiting for this address
	return h
}

// Partition lets hosts reach only the hosts of their own group. The hosts that
// are not listed form one more group. It replaces any earlier partition, and
// panics if a host is in two groups.
func (n *Network) Partition(groups ...[]string) {
	group := make(map[string]int)
	for i, names := range groups {
		for _, name := range names {
			if g, ok := group[name]; ok && g != i+1 {
				panic(fmt.Sprintf("testnet: host %q is in two groups", name))
			}
			group[name] = i + 1
		}
	}
	n.change(func() { n.group = group })
}

// Isolate partitions the named hosts, together, from all others. It replaces any
// earlier partition.
func (n *Network) Isolate(names ...string) { n.Partition(slices.Clone(names)) }

// Block stops the traffic of r, in addition to any partition.
func (n *Network) Block(r Route) { n.change(func() { n.blocked.set(r, true) }) }

// Unblock lets the traffic of r pass again, even if a wider route is blocked.
// It does not affect a partition.
func (n *Network) Unblock(r Route) { n.change(func() { n.blocked.set(r, false) }) }

// SetDelay sets the one-way delay of r for data that is sent from now on.
func (n *Network) SetDelay(r Route, d time.Duration) { n.change(func() { n.delay.set(r, d) }) }

// SetLoss drops each packet of r with probability p. It does not affect streams.
func (n *Network) SetLoss(r Route, p float64) { n.change(func() { n.loss.set(r, p) }) }

// SetStreamLoss makes the streams of r lose each segment of 1,448 bytes with
// probability p. The write that contains the segment arrives late by one
// retransmission timeout, which is the round-trip time plus 200 ms as on Linux,
// and holds up the later writes. There is no congestion control.
func (n *Network) SetStreamLoss(r Route, p float64) { n.change(func() { n.streamLoss.set(r, p) }) }

// SetMTU makes r a black hole for anything larger than size bytes: such a packet
// is dropped, and such a write stalls its stream until the limit is lifted. Zero
// means no limit.
func (n *Network) SetMTU(r Route, size int) { n.change(func() { n.mtu.set(r, size) }) }

// Heal removes the partition and all blocks, loss and MTU limits. Delays and filters
// remain.
func (n *Network) Heal() {
	n.change(func() { n.group, n.blocked, n.loss, n.streamLoss, n.mtu = nil, nil, nil, nil, nil })
}

// Sever permanently silences both directions of the open connections that dialer
// made to acceptor, like a firewall that has lost their state. Neither end gets
// an error. New connections are not affected.
func (n *Network) Sever(dialer, acceptor string) {
	n.change(func() {
		for p := range n.pipes {
			if p.flow.is(dialer, acceptor, Requests) || p.flow.is(acceptor, dialer, Replies) {
				p.severed = true
			}
		}
	})
}

// change applies a change of faults and wakes everything that waits for one.
func (n *Network) change(apply func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	apply()
	n.wakeAll()
}

// wakeAll wakes all dials, reads and writes. n.mu must be held.
func (n *Network) wakeAll() {
	close(n.changed)
	n.changed = make(chan struct{})
	for p := range n.pipes {
		p.changed.Broadcast()
	}
}

// passes reports whether size bytes can travel along f now. n.mu must be held.
func (n *Network) passes(f flow, size int) bool {
	if mtu := n.mtu.get(f); mtu > 0 && size > mtu {
		return false
	}
	return n.group[f.from.name] == n.group[f.to.name] && !n.blocked.get(f) && !n.filtered(f, size)
}

// Sent returns the number of bytes that hosts have written to other hosts, whether or
// not they arrived.
func (n *Network) Sent() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent
}

// count adds size bytes along f to Sent. n.mu must be held.
func (n *Network) count(f flow, size int) {
	if f.from != f.to {
		n.sent += uint64(size)
	}
}
