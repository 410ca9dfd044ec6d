package swim

import (
	"bytes"
	"net"
	"net/netip"
	"testing"
)

// An indirect ping of a member that the host vouches for is acked on the member's behalf,
// whichever node requests it.
func TestVouching(t *testing.T) {
	request := func(name string, port uint16, source net.IP) []byte {
		return encode(indirectPingType, indirectPing{SeqNo: 7, Target: []byte{10, 0, 0, 1}, Port: port, Node: name, SourceAddr: source, SourcePort: 3, SourceNode: "other"})
	}
	ask, answer := request("busy", 7950, nil), encode(ackType, ack{SeqNo: 7})
	withNews, relayed := packetOf(true, string(ask), "\x04news"), request("busy", 7950, net.IP{10, 0, 0, 3})
	dead, otherProcess := request("dead", 7950, nil), request("busy", 7951, nil)
	const other = "10.0.0.2:2"
	for _, c := range []struct {
		name         string
		received     bool
		packet       []byte
		queued, sent []byte // for memberlist, and to the network
		to           string
		vouched      int64
	}{
		{"a request of another node", true, ask, ask, answer, other, 1},
		{"a relayed request", true, relayed, relayed, answer, "10.0.0.3:3", 1},
		{"an own request", false, ask, answer, nil, "", 1},
		{"an own request with updates", false, withNews, answer, withNews, other, 1},
		{"a silent member", false, dead, nil, dead, other, 0},
		{"another process", false, otherProcess, nil, otherProcess, other, 0},
	} {
		host := &fakeHost{vouches: func(a Address) bool { return a == Address{"busy", "10.0.0.1:7950"} }}
		a := newTestAgent(host)
		if c.received {
			a.HandlePacket(c.packet, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(other)), epoch)
		} else if err := a.send(c.packet, Address{"other", other}); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		var queued []byte
		if len(a.packets) > 0 {
			queued = (<-a.packets).Buf
		}
		var sent sentPacket
		if len(host.sent) > 0 {
			sent = host.sent[0]
		}
		if !bytes.Equal(queued, c.queued) || a.Count.PingsVouched.Load() != c.vouched {
			t.Errorf("%s: memberlist got %q, and %d acks are counted", c.name, queued, a.Count.PingsVouched.Load())
		}
		if !bytes.Equal(sent.packet, c.sent) || sent.to.Addr != c.to {
			t.Errorf("%s: sent %q to %v", c.name, sent.packet, sent.to)
		}
	}
}

// An overloaded node still sends pings, which carry updates and suspicions, but returns
// errOverloaded for them. memberlist does not count a probe as failed after an error
// that is not a network error.
func TestOverloadedTransport(t *testing.T) {
	host := &fakeHost{}
	a := newTestAgent(host)
	for _, c := range []struct {
		name   string
		packet []byte
		late   bool
		want   error
	}{
		{"ping, healthy", []byte{pingType, 1}, false, nil},
		{"ping", []byte{pingType, 1}, true, errOverloaded},
		{"ping with CRC", []byte{crcType, 1, 2, 3, 4, pingType, 1}, true, errOverloaded},
		{"ping with updates", []byte{compoundType, 2, 0, 2, 0, 1, pingType, 1, ackType}, true, errOverloaded},
		{"answer", []byte{ackType, 1}, true, nil},
		{"ack with updates", []byte{compoundType, 2, 0, 2, 0, 1, ackType, 1, pingType}, true, nil},
		{"damaged", []byte{compoundType, 200, 0}, true, nil},
	} {
		host.local.Starved, host.sent = c.late, nil
		if err := a.send(c.packet, Address{}); err != c.want {
			t.Errorf("%s: %v", c.name, err)
		}
		if len(host.sent) != 1 || !bytes.Equal(host.sent[0].packet, c.packet) {
			t.Errorf("%s: sent %v", c.name, host.sent)
		}
	}
	if n := a.Count.PingsVoid.Load(); n != 3 {
		t.Errorf("%d pings counted", n)
	}
}
