package mesh

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

// Besides memberlist's packets, the mesh has three packet types of its own. A
// packetForward asks the receiver to forward a packet over its link to the member with
// the given ID. A forwarded packet is never forwarded again. A packetReverseDial asks
// the receiver to dial the member with the given ID; see rendezvous.go. A packetGateway
// asks the receiver to send a packet to any member; see gateway.go. The formats are:
//
//	[0xD6] [packetForward] [id u64] [packet]
//	[0xD6] [packetReverseDial] [token u64] [id u64]
//	[0xD6] [packetGateway] [id u64] [hops u8] [packet]
//
// The first two require protocol level 2, and travel over UDP or over a link. The third
// requires level 5, and is accepted only on a link.
const (
	packetForward     = 1
	packetReverseDial = 2
	packetGateway     = 3

	forwardHeaderSize     = 2 + 8
	reverseDialPacketSize = 2 + 8 + 8
	gatewayHeaderSize     = 2 + 8 + 1

	maxPacket = 8 << 10 // limit for a packet tunneled over a link; memberlist's are far smaller
)

// tunnel sends packet b over a link and retains b. As with UDP, the packet is dropped
// if it is too large or the queue is full.
func (t *transport) tunnel(l *Link, b []byte) {
	if len(b) <= maxPacket && l.enqueue(framePacket, b) {
		t.count.inc(&t.count.PacketsCarried)
	} else {
		t.count.inc(&t.count.PacketsStranded)
	}
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	kind := firstMessage(b)[0]
	if kind == nackMessage && t.overloaded.Load() {
		// Another member asked this node to ping a target, and no ack came. This node
		// is overloaded, so the fault is probably its own, and it sends no nack. The
		// member that asked then treats the failed probe as a sign of its own poor
		// health (Lifeguard).
		return time.Time{}, errOverloaded
	}
	if kind == indirectPingMessage {
		switch ack, _ := t.proxyAck(b); {
		case ack == nil && t.onIndirectPing != nil:
			t.onIndirectPing(b)
		case ack != nil && t.inject(ack) && !hasPiggyback(b):
			return time.Now(), nil
		}
	}
	if t.onUpdates != nil && (isUpdate(kind) || hasPiggyback(b)) {
		t.onUpdates(b)
	}
	err := t.send(b, a)
	if err == nil && kind == pingMessage && t.ignoresProbe(a.Name) {
		t.count.inc(&t.count.PingsVoid)
		// The error makes memberlist ignore the result of this probe. The ping was
		// still sent, because it carries membership updates.
		err = errOverloaded
	}
	return time.Now(), err
}

// send sends a packet to a member: directly over UDP, over its link, through one of
// this node's gateways, or through one of the member's relays.
func (t *transport) send(b []byte, a memberlist.Address) error {
	return t.sendWithin(b, a, maxGatewayHops)
}

// sendWithin is like send, but lets the packet pass at most the given number of gateways.
func (t *transport) sendWithin(b []byte, a memberlist.Address, hops byte) error {
	rt := t.route(a.Name)
	if rt != nil && rt.link != nil {
		t.tunnel(rt.link, bytes.Clone(b))
		return nil
	}
	if t.sendThroughGateway(b, a.Name, hops) {
		return nil
	}
	if rt == nil || len(rt.relays) == 0 {
		return t.sendUDP(b, a.Addr)
	}
	relay := rt.relays[int(t.nextRelay.Add(1)%uint32(len(rt.relays)))]
	p := binary.BigEndian.AppendUint64([]byte{magicByte, packetForward}, rt.id)
	p = append(p, b...)
	if rt = t.route(relay.Name); rt != nil && rt.link != nil {
		t.tunnel(rt.link, p)
		return nil
	}
	return t.sendUDP(p, relay.Addr)
}

// route returns the indirect route to the named member, or nil if it is reached
// directly.
func (t *transport) route(name string) *route {
	if table := t.routes.Load(); table != nil {
		return table.byName[name]
	}
	return nil
}

// sendReverseDialRequest sends packet b, a request to open a connection, to a member
// that cannot be dialed. It fails if there is neither a link nor a relay through which
// to send the packet.
func (t *transport) sendReverseDialRequest(b []byte, name string) error {
	if t.route(name) == nil {
		return errNoRoute
	}
	return t.send(b, memberlist.Address{Name: name})
}

var errNoRoute = errors.New("the node cannot be dialed directly, and no other node can relay traffic to it")

func (t *transport) sendUDP(b []byte, addr string) error {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return err
	}
	if t.security != nil {
		if b, err = t.encrypt(b, addr); err != nil {
			return err
		}
	}
	_, err = t.udp.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return err
}

// handlePacket dispatches a received plaintext packet by its type. It does not retain
// b.
func (t *transport) handlePacket(b []byte, from net.Addr, at time.Time) {
	switch {
	case len(b) > 0 && isMemberlist(b[0]):
		t.sendProxyAck(b, from)
		// The queue is full. Drop the packet now, before the duplicate filter records
		// it; otherwise the filter would also drop the retransmissions.
		if len(t.packets) == cap(t.packets) {
			t.count.inc(&t.count.PacketsDropped)
			return
		}
		if b = t.dedup.filter(b, at); b == nil {
			return
		}
		p := &memberlist.Packet{Buf: bytes.Clone(b), From: from, Timestamp: at}
		t.deaths.filter(p.Buf, at)
		select {
		case t.packets <- p:
		default:
			t.count.inc(&t.count.PacketsDropped)
		}
	case len(b) > forwardHeaderSize && b[0] == magicByte && b[1] == packetForward:
		t.forward(binary.BigEndian.Uint64(b[2:]), b[forwardHeaderSize:])
	case isReverseDialPacket(b) && t.onReverseDial != nil:
		t.onReverseDial(binary.BigEndian.Uint64(b[2:]), binary.BigEndian.Uint64(b[10:]))
	case len(b) > 0 && b[0] == magicByte:
		t.count.inc(&t.count.PacketsOurs)
	default:
		t.count.inc(&t.count.PacketsUnknown)
	}
}

func isReverseDialPacket(b []byte) bool {
	return len(b) == reverseDialPacketSize && b[0] == magicByte && b[1] == packetReverseDial
}

// forward tunnels a packet to the undialable member with the given ID.
func (t *transport) forward(id uint64, b []byte) {
	table := t.routes.Load()
	if table == nil || table.links[id] == nil || b[0] == magicByte && len(b) != reverseDialPacketSize {
		t.count.inc(&t.count.PacketsStranded)
		return
	}
	t.count.inc(&t.count.PacketsPassed)
	t.tunnel(table.links[id], bytes.Clone(b))
}
