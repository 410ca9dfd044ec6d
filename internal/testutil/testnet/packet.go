package testnet

import (
	"bytes"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"
)

// maxQueuedPackets bounds the packets that are on their way to one socket or
// wait to be read there. Further packets are dropped.
const maxQueuedPackets = 4096

// ListenUDP opens a packet socket. Port 0 selects a free port.
func (h *Host) ListenUDP(addr string) (net.PacketConn, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	at, err := bind(h, addr, h.sockets)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Err: err}
	}
	c := &packetConn{host: h, addr: at, changed: sync.NewCond(&h.network.mu)}
	h.sockets[at.Port()] = c
	return c, nil
}

type packet struct {
	data    []byte
	from    netip.AddrPort
	arrives time.Time
}

type packetConn struct {
	host *Host
	addr netip.AddrPort

	// Protected by the network's mutex.
	queue    []packet // in order of arrival
	deadline time.Time
	closed   bool
	changed  *sync.Cond
}

func (c *packetConn) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(c.addr) }

func (c *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	for {
		var next time.Time
		switch {
		case c.closed:
			return 0, nil, c.opError("read", net.ErrClosed)
		case expired(c.deadline):
			return 0, nil, c.opError("read", os.ErrDeadlineExceeded)
		case len(c.queue) > 0 && !c.host.paused:
			p := c.queue[0]
			if next = c.host.handles(p.arrives); expired(next) {
				c.queue = slices.Delete(c.queue, 0, 1)
				return copy(b, p.data), net.UDPAddrFromAddrPort(p.from), nil
			}
		}
		waitUntil(c.changed, earliest(next, c.deadline))
	}
}

// WriteTo never blocks. As with UDP, a dropped packet is not an error.
func (c *packetConn) WriteTo(b []byte, addr net.Addr) (int, error) {
	n := c.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.closed {
		return 0, c.opError("write", net.ErrClosed)
	}
	to, err := c.host.resolve(addr.String())
	if err != nil {
		return 0, c.opError("write", err)
	}
	peer := n.byIP[to.Addr()]
	if peer == nil || c.host.paused {
		return len(b), nil
	}
	f, socket := flow{c.host, peer, Packets}, peer.sockets[to.Port()]
	n.count(f, len(b))
	if socket != nil && n.passes(f, len(b)) && n.rand.Float64() >= n.loss.get(f) {
		socket.enqueue(packet{bytes.Clone(b), c.addr, f.arrival()})
	}
	return len(b), nil
}

func (c *packetConn) enqueue(p packet) {
	if len(c.queue) >= maxQueuedPackets {
		return
	}
	i := len(c.queue)
	for i > 0 && c.queue[i-1].arrives.After(p.arrives) {
		i--
	}
	c.queue = slices.Insert(c.queue, i, p)
	c.changed.Broadcast()
}

func (c *packetConn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "udp", Source: c.LocalAddr(), Err: err}
}

func (c *packetConn) Close() error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	c.close()
	return nil
}

func (c *packetConn) close() {
	if !c.closed {
		c.closed = true
		delete(c.host.sockets, c.addr.Port())
		c.changed.Broadcast()
	}
}

func (c *packetConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *packetConn) SetWriteDeadline(time.Time) error { return nil }

func (c *packetConn) SetReadDeadline(t time.Time) error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	c.deadline = t
	c.changed.Broadcast()
	return nil
}

func (c *packetConn) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	n, from, err := c.ReadFrom(b)
	if err != nil {
		return n, netip.AddrPort{}, err
	}
	return n, from.(*net.UDPAddr).AddrPort(), nil
}

func (c *packetConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	return c.WriteTo(b, net.UDPAddrFromAddrPort(to))
}
