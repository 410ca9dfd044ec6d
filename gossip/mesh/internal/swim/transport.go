package swim

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// HandlePacket handles a packet for which [IsTraffic] holds. It does not retain b.
func (a *Agent) HandlePacket(b []byte, from net.Addr, at time.Time) {
	var p ping
	if first := firstMessage(b); first[0] == pingType && decode(first, &p) && p.Node == a.cfg.Name {
		a.Pings.Add(1)
		if a.IgnorePings.Load() {
			return
		}
	}
	a.vouchToPeer(b, from)
	// If the queue is full, drop the packet before the duplicate filter records it.
	// Otherwise the filter would also drop the retransmissions.
	if len(a.packets) == cap(a.packets) {
		a.Count.PacketsDropped.Add(1)
		return
	}
	if b = a.received.filter(b, at); b == nil {
		return
	}
	b = bytes.Clone(b)
	a.demoteEarlyDeaths(b, at)
	a.enqueue(&memberlist.Packet{Buf: b, From: from, Timestamp: at})
}

// inject passes a message to the local memberlist as if it had arrived over UDP.
func (a *Agent) inject(message []byte) bool {
	return a.enqueue(&memberlist.Packet{Buf: message, From: &net.UDPAddr{}, Timestamp: time.Now()})
}

// enqueue passes p to memberlist, or drops it if the queue is full.
func (a *Agent) enqueue(p *memberlist.Packet) bool {
	select {
	case a.packets <- p:
		return true
	default:
		a.Count.PacketsDropped.Add(1)
		return false
	}
}

// HandleStream takes over a stream whose first byte has been read, and for which [IsTraffic]
// holds. It blocks until the Agent is running or ctx is done. It returns false if it has closed
// the stream because too many peers are exchanging member lists with this node.
func (a *Agent) HandleStream(ctx context.Context, conn net.Conn, first byte) (admitted bool) {
	if first == pushPullType {
		endTurn, ok := a.pushPulls.Admit(ctx)
		if !ok {
			conn.Close()
			return false
		}
		conn = admittedConn{conn, endTurn}
	}
	c := a.conns.track(conn, []byte{first})
	select {
	case a.streams <- c:
	case <-ctx.Done():
		c.Close()
	}
	return true
}

// errOverloaded is no network error, so memberlist abandons a probe whose ping returns it.
var errOverloaded = errors.New("this node is short of CPU time")

// send sends one of memberlist's packets, and applies the liveness rules to it.
func (a *Agent) send(b []byte, to Address) error {
	kind := firstMessage(b)[0]
	if kind == indirectPingType && a.assistProbe(b) && !hasPiggyback(b) {
		return nil
	}
	if isUpdate(kind) || hasPiggyback(b) {
		a.flood(b)
	}
	err := a.host.Send(b, to) // even a ping whose result is ignored carries membership updates
	if err == nil && kind == pingType && a.host.IgnoresProbe(to.Name) {
		a.Count.PingsVoid.Add(1)
		return errOverloaded
	}
	return err
}

// A transport connects one memberlist instance to an Agent.
type transport struct {
	agent  *Agent
	addr   netip.AddrPort
	ctx    context.Context // canceled by Shutdown
	cancel context.CancelFunc

	// prepare is called when memberlist first asks for its address. By then serf has
	// set its delegates in memberlist's configuration, and no goroutine uses them yet,
	// so prepare can wrap them.
	prepare func()
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(a *Agent, addr netip.AddrPort, prepare func()) *transport {
	t := &transport{agent: a, addr: addr, prepare: sync.OnceFunc(prepare)}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	t.prepare()
	return t.addr.Addr().AsSlice(), int(t.addr.Port()), nil
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.agent.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.agent.streams }

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	err := t.agent.send(b, Address{to.Name, to.Addr})
	return time.Now(), err
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	conn, err := t.agent.host.Dial(ctx, Address{to.Name, to.Addr})
	if err != nil {
		return nil, err
	}
	c := t.agent.conns.track(conn, nil)
	if t.ctx.Err() != nil { // Shutdown may already have closed the tracked streams
		c.Close()
	}
	return c, nil
}

// Shutdown ends all dials and streams, which unblocks memberlist's goroutines. The Host's
// sockets stay open for the next instance.
func (t *transport) Shutdown() error {
	t.cancel()
	t.agent.conns.closeAll()
	return nil
}

// A streamSet holds the open streams that memberlist owns. It is safe for concurrent use.
type streamSet struct {
	mu   sync.Mutex // protects open
	open map[*stream]bool
}

type stream struct {
	net.Conn
	set   *streamSet
	first []byte // bytes consumed by protocol detection, which Read returns first
}

func (s *streamSet) track(conn net.Conn, first []byte) *stream {
	c := &stream{conn, s, first}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[c] = true
	return c
}

func (s *streamSet) closeAll() {
	s.mu.Lock()
	open := maps.Clone(s.open)
	s.mu.Unlock()
	for c := range open {
		c.Close()
	}
}

func (c *stream) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

func (c *stream) Close() error {
	c.set.mu.Lock()
	delete(c.set.open, c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}
