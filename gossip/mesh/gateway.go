package mesh

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/detour"
	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// This file carries the traffic of partially connected nodes; see package gateways.
//
// Such a node publishes its gateways as its relays, so the others reach it like a member
// behind NAT. In the other direction, it sends packets over its link to a gateway
// (packetGateway), and asks a gateway to open its streams, with a kindGateway handshake
// that package detour continues. Links are such streams, so the topology is the same as in
// a flat network.
//
// A gateway is not an open relay. It serves only members, takes a member ID instead of
// an address, and connects only to an address at which that member has completed a
// handshake.

const maxGatewayConns = 4096 // streams that one gateway carries

// A target is the member that a dial is meant for, with the detours that the dial may
// take. The zero target allows only a direct dial.
type target struct {
	name    string
	reverse bool // the member may be asked to dial out
	hops    byte // the number of gateways that the stream may pass

	// connectTimeout, if not 0, limits the part of a dial that precedes the TLS handshake.
	connectTimeout time.Duration
}

// anyRoute returns the target that allows all detours to the named member.
func anyRoute(name string) target {
	if name == "" {
		return target{}
	}
	return target{name: name, reverse: true, hops: gateways.MaxHops}
}

// A gatewayRoute is a gateway in a routeTable.
type gatewayRoute struct {
	name, addr string
	link       *Link // nil if there is none
}

// gatewayRoutes returns the routes to gateways or candidates. m.mu must be held.
func (m *Mesh) gatewayRoutes(all []gateways.Gateway) (routes []gatewayRoute) {
	for _, g := range all {
		addr, _ := m.roster.meshAddr(g.Name) // if the member has just been reaped, the dial fails
		addr = cmp.Or(g.SeedAddr, m.transport.route(g.Name).address(addr))
		routes = append(routes, gatewayRoute{name: g.Name, addr: addr, link: m.byName[g.Name]})
	}
	return routes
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
func (t *transport) dialThroughAny(ctx context.Context, via []gatewayRoute, to target) (net.Conn, error) {
	remember := func(i int, reached bool) { t.router.noteGateway(to.name, via[i].name, reached) }
	return detour.DialFirst(ctx, len(via), t.dialerThrough(via, to), remember)
}

// countHops asks all candidates for a stream to the named member; see detour.CountHops.
func (t *transport) countHops(ctx context.Context, candidates []gatewayRoute, name string) []byte {
	ctx, cancel := context.WithTimeout(ctx, t.detourTimeout())
	defer cancel()
	return detour.CountHops(ctx, len(candidates), t.dialerThrough(candidates, anyRoute(name)))
}

func (t *transport) dialerThrough(via []gatewayRoute, to target) detour.DialFunc {
	return func(ctx context.Context, i int) (net.Conn, byte, error) { return t.router.dialThrough(ctx, via[i], to) }
}

// sendThroughGateway sends packet b to the named member through one of the given gateways. The
// packet may pass hops gateways, including that one.
func (t *transport) sendThroughGateway(b []byte, name string, via []gatewayRoute, hops byte) {
	p := binary.BigEndian.AppendUint64([]byte{magicByte, packetGateway}, relays.ID(name))
	t.tunnel(via[t.nextRelay.Add(1)%uint32(len(via))].link, append(append(p, hops-1), b...))
}

func isGatewayPacket(b []byte) bool {
	return len(b) > gatewayHeaderSize && b[0] == magicByte && b[1] == packetGateway
}

// passPacket passes on a packetGateway that arrived on a link.
func (m *Mesh) passPacket(p []byte) {
	hops, b := min(p[gatewayHeaderSize-1], gateways.MaxHops-1), p[gatewayHeaderSize:]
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
	via := m.transport.gatewaysTo(to.Name, hops)
	if m.transport.route(to.Name).ForPacket(len(via) > 0) == paths.Gateway {
		m.transport.sendThroughGateway(b, to.Name, via, hops)
	}
	_ = m.transport.sendWithin(b, to, 0) // best effort, like any datagram
}

// dialThrough opens a stream to a member through gateway g. It also returns the number
// of gateways on the path.
func (m *Mesh) dialThrough(ctx context.Context, g gatewayRoute, to target) (_ net.Conn, hops byte, err error) {
	self := m.currentHello()
	self.expects = g.name
	conn, _, err := m.handshakeWith(ctx, kindGateway, g.addr, self, target{})
	if err != nil {
		return nil, 0, fmt.Errorf("connect to gateway %s: %w", g.name, err)
	}
	conn, hops, err = detour.ThroughGateway(ctx, conn, relays.ID(to.name), to.hops)
	if err != nil {
		return nil, 0, fmt.Errorf("%w (gateway %s, node %s)", err, g.name, to.name)
	}
	return conn, hops, nil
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
		via, timeout := m.transport.gatewaysTo(v.Name, hops), m.transport.dialTimeout+m.transport.trips(handshakeTrips)
		onward := len(via) > 0
		if onward {
			timeout = m.transport.briefTimeout(handshakeTrips)
		}
		direct, stop := context.WithTimeout(ctx, timeout)
		defer stop()
		switch err := m.verifyMember(direct, v.Addr, v.Name); {
		case err != nil && onward: // the next gateway checks the address
			return m.transport.dialThroughAny(ctx, via, to)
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

// relayedLinks returns the links that were not opened by a direct dial.
func relayedLinks(byName map[string]*Link) (links []*Link) {
	for _, l := range byName {
		if l.reverse {
			links = append(links, l)
		}
	}
	return links
}
