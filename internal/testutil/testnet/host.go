package testnet

import (
	"context"
	"net"
	"net/netip"
	"strconv"
	"syscall"
)

// firstEphemeralPort is the lowest port that a host chooses by itself.
const firstEphemeralPort = 32768

// A Host is one machine of a Network. It implements mesh.Network and
// mesh.Resolver. Addresses are host:port, where host is an IP address or the name
// of a Host. It is safe for concurrent use.
type Host struct {
	network *Network
	name    string
	ip      netip.Addr

	// Protected by network.mu.
	listeners  map[uint16]*listener
	sockets    map[uint16]*packetConn
	conns      map[*conn]struct{}
	lastPort   uint16
	killed     bool
	paused     bool
	source     netip.Addr  // the address from which peers see the host dial
	starvation *Starvation // nil if the process has all the CPU time that it needs
}

func newHost(n *Network, name string, ip netip.Addr) *Host {
	return &Host{
		network:   n,
		name:      name,
		ip:        ip,
		source:    ip,
		listeners: make(map[uint16]*listener),
		sockets:   make(map[uint16]*packetConn),
		conns:     make(map[*conn]struct{}),
	}
}

// Name returns the name of the host.
func (h *Host) Name() string { return h.name }

// IP returns the address of the host.
func (h *Host) IP() netip.Addr { return h.ip }

// Addr returns the host's address with the given port, as ip:port.
func (h *Host) Addr(port uint16) string { return netip.AddrPortFrom(h.ip, port).String() }

// Masquerade makes the host's later streams appear to come from ip, as behind NAT. Block
// or filter the traffic that the NAT would not let in.
func (h *Host) Masquerade(ip netip.Addr) { h.network.change(func() { h.source = ip }) }

// Kill closes all sockets of the host, as the kernel does when a process dies.
// Until Revive, the host cannot listen or dial, and it refuses connections.
func (h *Host) Kill() {
	h.network.change(func() {
		h.killed = true
		if h.paused {
			h.discardHeldWrites()
		}
		for _, l := range h.listeners {
			l.close()
		}
		for _, s := range h.sockets {
			s.close()
		}
		for c := range h.conns {
			c.close()
		}
	})
}

// Revive lets the host open sockets again after Kill.
func (h *Host) Revive() { h.network.change(func() { h.killed = false }) }

// Unplug removes the host from the network, like a machine that loses power. Its open
// connections fall silent, and nothing answers at its address. Kill the host afterwards.
func (h *Host) Unplug() {
	n := h.network
	n.change(func() {
		if n.byIP[h.ip] == h {
			delete(n.byIP, h.ip)
		}
		for p := range n.pipes {
			if p.flow.from == h || p.flow.to == h {
				p.severed = true
			}
		}
	})
}

// Successor kills h permanently, and returns a new host with its address. The name may be
// that of h. Unlike after Revive, code that still uses h cannot reach the network again.
func (h *Host) Successor(name string) *Host {
	h.Kill()
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byIP[h.ip] == h {
		delete(n.byIP, h.ip)
	}
	if n.hosts[name] == h {
		delete(n.hosts, name)
	}
	return n.addHost(name, h.ip)
}

// LookupNetIP resolves the name of a host or of a [Service], or parses an IP address.
func (h *Host) LookupNetIP(ctx context.Context, _, name string) ([]netip.Addr, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if s := h.network.services[name]; s != nil {
		return s.lookup(ctx, h)
	}
	ip, err := h.lookup(name)
	if err != nil {
		return nil, err
	}
	return []netip.Addr{ip}, nil
}

// lookup resolves the name of a host, or parses an IP address. network.mu must be held.
func (h *Host) lookup(name string) (netip.Addr, error) {
	if other := h.network.hosts[name]; other != nil {
		return other.ip, nil
	}
	switch name {
	case "", "localhost", "127.0.0.1", "::1", "0.0.0.0", "::":
		return h.ip, nil
	}
	ip, err := netip.ParseAddr(name)
	if err != nil {
		return ip, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return ip.Unmap(), nil
}

// resolve parses host:port. network.mu must be held.
func (h *Host) resolve(addr string) (netip.AddrPort, error) {
	name, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.AddrPort{}, &net.AddrError{Err: "invalid port", Addr: addr}
	}
	ip, err := h.lookup(name)
	return netip.AddrPortFrom(ip, uint16(port)), err
}

// bind returns the local address for a new socket, given the sockets of the same
// protocol by port. network.mu must be held.
func bind[S any](h *Host, addr string, taken map[uint16]*S) (netip.AddrPort, error) {
	at, err := h.resolve(addr)
	switch {
	case err != nil:
		return at, err
	case h.killed:
		return at, syscall.ENETDOWN
	case at.Addr() != h.ip:
		return at, syscall.EADDRNOTAVAIL
	case at.Port() == 0:
		return h.ephemeralAddr(), nil
	case taken[at.Port()] != nil:
		return at, syscall.EADDRINUSE
	}
	return at, nil
}

// ephemeralAddr returns an address on which nothing listens. network.mu must be
// held.
func (h *Host) ephemeralAddr() netip.AddrPort {
	for {
		h.lastPort = max(h.lastPort+1, firstEphemeralPort) // wraps around
		if h.listeners[h.lastPort] == nil && h.sockets[h.lastPort] == nil {
			return netip.AddrPortFrom(h.ip, h.lastPort)
		}
	}
}
