package mesh

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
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
	levelGateways   = 5    // first protocol level at which a node can be a gateway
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
	return gatewayRoute{name: g.name, addr: cmp.Or(g.seedAddr, addr), link: m.byName[g.name]}
}

// gateways returns this node's gateways.
func (t *transport) gateways() []gatewayRoute {
	if table := t.routes.Load(); table != nil {
		return table.gateways
	}
	return nil
}

// pickGateway returns one of the gateways that have an active link, round-robin.
func (t *transport) pickGateway() (gatewayRoute, bool) {
	all := t.gateways()
	if len(all) == 0 {
		return gatewayRoute{}, false
	}
	first := int(t.nextRelay.Add(1) % uint32(len(all)))
	for i := range all {
		if g := all[(first+i)%len(all)]; g.link != nil && g.link.active() {
			return g, true
		}
	}
	return gatewayRoute{}, false
}

// sendThroughGateway sends packet b to the named member through at most the given
// number of gateways. It returns false if there is no gateway to use.
func (t *transport) sendThroughGateway(b []byte, name string, hops byte) bool {
	if name == "" || hops == 0 {
		return false
	}
	g, ok := t.pickGateway()
	if ok {
		p := binary.BigEndian.AppendUint64([]byte{magicByte, packetGateway}, memberID(name))
		t.tunnel(g.link, append(append(p, hops-1), b...))
	}
	return ok
}

func isGatewayPacket(b []byte) bool {
	return len(b) > gatewayHeaderSize && b[0] == magicByte && b[1] == packetGateway
}

// passPacket passes on a packetGateway that arrived on a link.
func (m *Mesh) passPacket(p []byte) {
	hops, b := min(p[gatewayHeaderSize-1], maxGatewayHops-1), p[gatewayHeaderSize:]
	var to memberlist.Address
	m.mu.Lock()
	if rec := m.roster.ids[binary.BigEndian.Uint64(p[2:])]; rec != nil {
		if addr, err := m.roster.meshAddr(rec.member.Name); err == nil {
			to = memberlist.Address{Name: rec.member.Name, Addr: addr}
		}
	}
	m.mu.Unlock()
	if to.Name == "" || !isMemberlist(b[0]) && !isReverseDialPacket(b) {
		m.count.inc(&m.count.PacketsStranded)
		return
	}
	m.count.inc(&m.count.PacketsPassed)
	// A gateway that is partially connected itself does not know on which side the
	// member is, so it sends the packet both ways.
	if rt := m.transport.route(to.Name); rt == nil || rt.link == nil {
		m.transport.sendThroughGateway(b, to.Name, hops)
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
	var verified claim
	rec := m.roster.ids[id]
	if rec != nil {
		v, verified = m.roster.view(rec), rec.verified
	}
	m.mu.Unlock()
	if v.Status != StatusAlive && v.Status != StatusSuspect {
		return nil, ErrUnknownMember
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timings.DialTimeout)
	defer cancel()
	to := target{name: v.Name, hops: hops}
	// Any member can advertise any address, so check what listens there.
	if at := (claim{v.Addr, v.Inc}); verified != at {
		g, onward := m.transport.pickGateway()
		direct := ctx
		if onward = onward && hops > 0; onward {
			var stop context.CancelFunc
			direct, stop = context.WithTimeout(ctx, directDialTimeout)
			defer stop()
		}
		switch err := m.verifyMember(direct, v.Name, v.Addr); {
		case err != nil && onward: // the next gateway checks the address
			conn, _, err := m.dialThrough(ctx, g, to)
			return conn, err
		case err != nil:
			return nil, err
		}
		m.mu.Lock()
		rec.verified = at
		m.mu.Unlock()
	}
	conn, err := m.transport.connect(ctx, v.Addr, to)
	if err == nil && v.Secured && v.Level >= levelGateways { // the stream may be a renewal
		if err := markForwarded(conn); err != nil {
			conn.Close()
			return nil, err
		}
	}
	return conn, err
}

// verifyMember checks that the named member answers a direct dial of addr.
func (m *Mesh) verifyMember(ctx context.Context, name, addr string) error {
	self := m.currentHello()
	self.expects = name
	conn, _, err := m.handshakeWith(ctx, kindRelay, addr, self, target{})
	if err == nil {
		conn.Close()
	}
	var refused *refusedError
	if errors.As(err, &refused) && refused.name == name {
		return nil // the member is there, although it does not accept the connection now
	}
	return err
}

// searchGateways performs an actSearch, and reports the result to the roster.
func (m *Mesh) searchGateways(ctx context.Context, a action) {
	var found []gateway
	direct := m.verifyMember(ctx, a.name, a.addr) == nil
	if !direct {
		found = m.askCandidates(ctx, a.name, a.candidates)
	}
	if len(found) > 0 { // the member may have come back between the two tests
		again, cancel := context.WithTimeout(ctx, directDialTimeout)
		if direct = m.verifyMember(again, a.name, a.addr) == nil; direct {
			found = nil
		}
		cancel()
	}
	m.mu.Lock()
	m.roster.searched(time.Now(), a.name, direct, found)
	m.updateRoutes(time.Now())
	m.mu.Unlock()
	m.poke()
}

// askCandidates asks all candidates for a stream to the named member. It returns up to
// maxRelays of those with the shortest path, in the order of the candidates.
func (m *Mesh) askCandidates(ctx context.Context, name string, candidates []gateway) (found []gateway) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timings.DialTimeout)
	defer cancel()
	hops := make([]byte, len(candidates)) // 0 if the candidate failed
	var wg sync.WaitGroup
	for i, c := range candidates {
		wg.Go(func() {
			m.mu.Lock()
			g := m.gatewayRoute(c)
			m.mu.Unlock()
			if conn, n, err := m.dialThrough(ctx, g, anyRoute(name)); err == nil {
				conn.Close()
				hops[i] = n
			}
		})
	}
	wg.Wait()
	for n := byte(1); n <= maxGatewayHops && len(found) == 0; n++ {
		for i, c := range candidates {
			if hops[i] == n && len(found) < maxRelays && !slices.ContainsFunc(found, func(g gateway) bool { return g.name == c.name }) {
				found = append(found, c)
			}
		}
	}
	return found
}

// noteBlocked records that a direct dial or a ping of the named member failed.
func (m *Mesh) noteBlocked(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.noteBlocked(time.Now(), name)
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
