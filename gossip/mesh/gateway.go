package mesh

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A node is partially connected if there are members that it cannot dial and that
// cannot dial it, as on the two sides of a host with a published address. Such a node
// works through gateways: members that it reaches, and that reach the others.
// gateway_search.go finds them.
//
// The node publishes its gateways as its relays, so the others reach it like a member
// behind NAT (see relay.go). In the other direction, it sends packets over its link to
// a gateway (packetGateway), and asks a gateway to open its streams. Links are such
// streams, so the topology is the same as in a flat network. In a secured cluster, TLS
// runs end to end.
//
// A stream to a gateway starts with a kindGateway handshake, followed by
// [id u64] [hops u8]. The gateway connects to the member with that ID, answers with one
// byte, which is the number of gateways on the path, and then copies data. It may use a
// gateway of its own if hops is not 0.
//
// A gateway is not an open relay. It serves only members, takes a member ID instead of
// an address, and connects only to an address at which that member has completed a
// handshake.
const (
	maxGatewayHops  = 2    // gateways on one path: one for each site
	maxGatewayConns = 4096 // streams that one gateway carries
)

// A target is the member that a dial is meant for, with the detours that the dial may
// take. The zero target allows only a direct dial.
type target struct {
	name    string
	reverse bool // the member may be asked to dial out
	hops    byte // the number of gateways that the stream may pass
}

// anyRoute returns the target that allows all detours to the named member.
func anyRoute(name string) target {
	if name == "" {
		return target{}
	}
	return target{name: name, reverse: true, hops: maxGatewayHops}
}

// A gatewayRoute is a gateway in a routeTable.
type gatewayRoute struct {
	name, addr string
	link       *Link // nil if there is none
}

// gatewayRoutes returns the routes to this node's gateways. m.mu must be held.
func (m *Mesh) gatewayRoutes() (all []gatewayRoute) {
	for _, g := range m.roster.search.gateways {
		all = append(all, m.gatewayRoute(g))
	}
	return all
}

// gatewayRoute returns the route to a gateway or a candidate. m.mu must be held.
func (m *Mesh) gatewayRoute(g gateway) gatewayRoute {
	addr, _ := m.roster.meshAddr(g.name) // if the member has just been reaped, the dial fails
	return gatewayRoute{name: g.name, addr: cmp.Or(g.seedAddr, m.transport.route(g.name).address(addr)), link: m.byName[g.name]}
}

// gateways returns this node's gateways.
func (t *transport) gateways() []gatewayRoute {
	if table := t.routes.Load(); table != nil {
		return table.gateways
	}
	return nil
}

// gatewaysTo returns the gateways that may reach the named member: the one that carried the
// last stream to it, or else all that have an active link. It returns none if the traffic may
// pass no more gateways.
func (t *transport) gatewaysTo(name string, hops byte) (usable []gatewayRoute) {
	if name == "" || hops == 0 {
		return nil
	}
	last := t.route(name).Gateway
	for _, g := range t.gateways() {
		if g.link == nil || !g.link.active() {
			continue
		} else if g.name == last {
			return []gatewayRoute{g}
		}
		usable = append(usable, g)
	}
	return usable
}

// dialThroughAny opens a stream through the gateway that succeeds first. Gateways to
// different sites reach different members, so it remembers that gateway.
func (t *transport) dialThroughAny(ctx context.Context, gateways []gatewayRoute, to target) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // protects conn and err
	for _, g := range gateways {
		wg.Go(func() {
			c, _, dialErr := t.router.dialThrough(ctx, g, to)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case conn == nil && dialErr == nil:
				conn, err = c, nil
				t.router.noteGateway(to.name, g.name, true)
				cancel()
			case conn == nil:
				err = dialErr
				t.router.noteGateway(to.name, g.name, false)
			case dialErr == nil:
				c.Close()
			}
		})
	}
	wg.Wait()
	return conn, err
}

// sendThroughGateway sends packet b to the named member through one of the given gateways. The
// packet may pass hops gateways, including that one.
func (t *transport) sendThroughGateway(b []byte, name string, gateways []gatewayRoute, hops byte) {
	p := binary.BigEndian.AppendUint64([]byte{magicByte, packetGateway}, memberID(name))
	t.tunnel(gateways[t.nextRelay.Add(1)%uint32(len(gateways))].link, append(append(p, hops-1), b...))
}

func isGatewayPacket(b []byte) bool {
	return len(b) > gatewayHeaderSize && b[0] == magicByte && b[1] == packetGateway
}

// passPacket passes on a packetGateway that arrived on a link.
func (m *Mesh) passPacket(p []byte) {
	hops, b := min(p[gatewayHeaderSize-1], maxGatewayHops-1), p[gatewayHeaderSize:]
	var to swim.Address
	m.mu.Lock()
	if rec := m.roster.ids[binary.BigEndian.Uint64(p[2:])]; rec != nil {
		if addr, err := m.roster.meshAddr(rec.member.Name); err == nil {
			to = swim.Address{Name: rec.member.Name, Addr: addr}
		}
	}
	m.mu.Unlock()
	if to.Name == "" || !swim.IsTraffic(b[0]) && !isReverseDialPacket(b) {
		m.count.inc(&m.count.PacketsStranded)
		return
	}
	m.count.inc(&m.count.PacketsPassed)
	// A gateway that is partially connected itself does not know on which side the
	// member is, so it sends the packet both ways.
	if gateways := m.transport.gatewaysTo(to.Name, hops); m.transport.route(to.Name).ForPacket(len(gateways) > 0) == paths.Gateway {
		m.transport.sendThroughGateway(b, to.Name, gateways, hops)
	}
	_ = m.transport.sendWithin(b, to, 0) // best effort, like any datagram
}

var errGateway = errors.New("the gateway cannot connect to the node")

// dialThrough opens a stream to a member through gateway g. It also returns the number
// of gateways on the path.
func (m *Mesh) dialThrough(ctx context.Context, g gatewayRoute, to target) (_ net.Conn, hops byte, err error) {
	self := m.currentHello()
	self.expects = g.name
	conn, _, err := m.handshakeWith(ctx, kindGateway, g.addr, self, target{})
	if err != nil {
		return nil, 0, fmt.Errorf("connect to gateway %s: %w", g.name, err)
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	var answer [1]byte
	if _, err = conn.Write(append(binary.BigEndian.AppendUint64(nil, memberID(to.name)), to.hops-1)); err == nil {
		_, err = io.ReadFull(conn, answer[:])
	}
	if !stop() || err != nil {
		conn.Close()
		return nil, 0, fmt.Errorf("%w (gateway %s, node %s)", errGateway, g.name, to.name)
	}
	return &reverseConn{conn}, answer[0], nil
}

// acceptGateway accepts a kindGateway stream if its sender is a member.
func (m *Mesh) acceptGateway(ctx context.Context, conn net.Conn, peer hello) {
	m.mu.Lock()
	_, err := m.roster.meshAddr(peer.name)
	m.mu.Unlock()
	if err != nil {
		m.count.inc(&m.gateway.count.Refused)
		m.sendRefusal(conn, refusedNotMember, "", peer)
		return
	}
	m.acceptService(ctx, &m.gateway, conn, peer)
}

// handleGatewayConn connects conn to the member that it names, and closes conn.
func (m *Mesh) handleGatewayConn(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	var request [8 + 1]byte
	conn.SetDeadline(time.Now().Add(helloTimeout))
	if _, err := io.ReadFull(conn, request[:]); err != nil {
		return
	}
	conn.SetDeadline(time.Time{})
	other, err := m.connectMember(ctx, binary.BigEndian.Uint64(request[:]), min(request[8], maxGatewayHops-1))
	if err != nil {
		m.cfg.Logger.Debug("cannot open the connection that a member requested from this node as its gateway", "from", conn.RemoteAddr().String(), "err", err)
		return
	}
	defer other.Close()
	defer context.AfterFunc(ctx, func() { other.Close() })()
	hops := byte(1)
	if isReverseConn(other) {
		hops++
	}
	if _, err := conn.Write([]byte{hops}); err == nil {
		m.copyBothWays(conn, other)
	}
}

// connectMember opens a raw stream to the mesh port of the live member with the given
// ID, on behalf of another member.
func (m *Mesh) connectMember(ctx context.Context, id uint64, hops byte) (net.Conn, error) {
	m.mu.Lock()
	var v Member
	var verified bool
	rec := m.roster.ids[id]
	if rec != nil {
		v = m.roster.view(rec)
		verified = rec.path.Verified(v.Addr)
	}
	m.mu.Unlock()
	if v.Status != StatusAlive && v.Status != StatusSuspect {
		return nil, ErrUnknownMember
	}
	to := target{name: v.Name, hops: hops}
	ctx, cancel := context.WithTimeout(ctx, m.transport.detourTimeout())
	defer cancel()
	// Any member can advertise any address, so check what listens there.
	if !verified {
		gateways, timeout := m.transport.gatewaysTo(v.Name, hops), m.transport.dialTimeout+m.transport.trips(handshakeTrips)
		onward := len(gateways) > 0
		if onward {
			timeout = m.transport.briefTimeout(handshakeTrips)
		}
		direct, stop := context.WithTimeout(ctx, timeout)
		defer stop()
		switch err := m.verifyMember(direct, v.Addr, v.Name); {
		case err != nil && onward: // the next gateway checks the address
			return m.transport.dialThroughAny(ctx, gateways, to)
		case err != nil:
			return nil, err
		}
		m.mu.Lock()
		rec.path.Verify(v.Inc, v.Addr)
		m.mu.Unlock()
	}
	ctx, stop := context.WithTimeout(ctx, m.transport.dialTimeoutTo(to))
	defer stop()
	conn, err := m.transport.connect(ctx, v.Addr, to)
	if err == nil && v.Secured && v.Level >= protocol.Gateways { // the stream may be a renewal
		if err := markForwarded(conn); err != nil {
			conn.Close()
			return nil, err
		}
	}
	return conn, err
}

// relayedLinks returns the links that were not opened by a direct dial. m.mu must be
// held.
func (m *Mesh) relayedLinks() (links []*Link) {
	for _, l := range m.byName {
		if l.reverse {
			links = append(links, l)
		}
	}
	return links
}
