package mesh

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/gossip/mesh/internal/detour"
	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

// Besides memberlist's packets, the mesh has three packet types of its own. A
// packetForward asks the receiver to forward a packet over its link to the member with
// the given ID. A forwarded packet is never forwarded again. A packetReverseDial asks
// the receiver to dial the member with the given ID; see package detour. A packetGateway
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

// send sends a packet to a member on the path that its route prescribes.
func (t *transport) send(b []byte, to swim.Address) error {
	return t.sendWithin(b, to, gateways.MaxHops)
}

// sendWithin is like send, but lets the packet pass at most the given number of gateways.
func (t *transport) sendWithin(b []byte, to swim.Address, hops byte) error {
	rt, via := t.route(to.Name), t.gatewaysTo(to.Name, hops)
	switch rt.ForPacket(len(via) > 0) {
	case paths.Link:
		t.tunnel(rt.link, bytes.Clone(b))
	case paths.Gateway:
		t.sendThroughGateway(b, to.Name, via, hops)
	case paths.Relay:
		return t.sendThroughRelay(b, to.Name, rt.relays)
	default:
		if rt.link == nil { // a direct route has a link only if the network has no UDP
			return t.sendUDP(b, to)
		}
		t.tunnel(rt.link, bytes.Clone(b))
	}
	return nil
}

// sendThroughRelay asks one of the named member's relays to forward packet b.
func (t *transport) sendThroughRelay(b []byte, name string, via []swim.Address) error {
	relay := via[t.nextRelay.Add(1)%uint32(len(via))]
	p := append(binary.BigEndian.AppendUint64([]byte{magicByte, packetForward}, relays.ID(name)), b...)
	if l := t.route(relay.Name).link; l != nil {
		t.tunnel(l, p)
		return nil
	}
	return t.sendUDP(p, relay)
}

// sendReverseDialRequest sends a request to open a connection to a member
// that cannot be dialed. It fails if the member can no longer be reached by a detour.
func (t *transport) sendReverseDialRequest(r detour.Request, name string) error {
	if !t.route(name).Indirect() {
		return errNoRoute
	}
	b := binary.BigEndian.AppendUint64([]byte{magicByte, packetReverseDial}, r.Token)
	return t.send(binary.BigEndian.AppendUint64(b, r.At), swim.Address{Name: name})
}

var errNoRoute = errors.New("the node cannot be dialed directly, and no other node can relay traffic to it")

func (t *transport) sendUDP(b []byte, member swim.Address) error {
	if t.udp == nil {
		return nil // as if the packet were lost: SWIM then probes over TCP, and updates also travel over links
	}
	to, err := netip.ParseAddrPort(t.route(member.Name).address(member.Addr))
	if err != nil {
		return err
	}
	if t.security != nil {
		if b, err = t.encrypt(b, member.Addr); err != nil {
			return err
		}
	}
	_, err = t.udp.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return err
}

// handleOwnPacket handles a received plaintext packet that is not for package swim. It does
// not retain b.
func (t *transport) handleOwnPacket(b []byte) {
	switch {
	case len(b) > forwardHeaderSize && b[0] == magicByte && b[1] == packetForward:
		t.forward(binary.BigEndian.Uint64(b[2:]), b[forwardHeaderSize:])
	case isReverseDialPacket(b):
		t.reverseDials.Add(detour.Request{Token: binary.BigEndian.Uint64(b[2:]), At: binary.BigEndian.Uint64(b[10:])})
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
