package swim

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

var epoch = time.Unix(1_700_000_000, 0)

// A fakeHost records what an Agent tells it. It has no links, and drops all packets unless
// it has a socket.
type fakeHost struct {
	local   liveness.Local
	vouches func(Address) bool
	network *testnet.Host
	udp     net.PacketConn

	mu      sync.Mutex // protects the fields below
	sent    []sentPacket
	flooded []string // the members that flooded updates concern
	members map[string]reported
	pings   map[PingEvent]string // the member of the latest event of each kind
	streams []byte               // the first byte of each accepted stream
}

type sentPacket struct {
	packet []byte
	to     Address
}

type reported struct {
	Node
	status liveness.Status
}

func newTestAgent(h *fakeHost) *Agent {
	name := "m"
	if h.network != nil {
		name = h.network.Name()
	}
	h.members, h.pings = make(map[string]reported), make(map[PingEvent]string)
	return New(Config{
		Name: name, Logger: slog.New(slog.DiscardHandler), ReapAfter: time.Hour,
		ProbeInterval: 600 * time.Millisecond, ProbeTimeout: 400 * time.Millisecond, SuspicionMult: 5, SuspicionMaxMult: 2,
		GossipInterval: 600 * time.Millisecond, PushPullInterval: time.Hour,
	}, h)
}

func (h *fakeHost) locked(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

func (h *fakeHost) Send(packet []byte, to Address) error {
	h.locked(func() { h.sent = append(h.sent, sentPacket{bytes.Clone(packet), to}) })
	if h.udp == nil {
		return nil
	}
	_, err := h.udp.WriteTo(packet, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to.Addr)))
	return err
}

func (h *fakeHost) Dial(ctx context.Context, to Address) (net.Conn, error) {
	return h.network.DialTCP(ctx, to.Addr)
}

func (h *fakeHost) Local() (l liveness.Local) {
	h.locked(func() { l = h.local })
	return l
}

func (h *fakeHost) Flood(_ []byte, about string) {
	h.locked(func() { h.flooded = append(h.flooded, about) })
}

func (h *fakeHost) Changed(n Node, status liveness.Status) {
	h.locked(func() { h.members[n.Name] = reported{n, status} })
}

func (h *fakeHost) Pinged(name string, e PingEvent) { h.locked(func() { h.pings[e] = name }) }
func (h *fakeHost) Vouches(a Address) (ok bool) {
	h.locked(func() { ok = h.vouches != nil && h.vouches(a) })
	return ok
}

func (h *fakeHost) IgnoresProbe(string) bool   { return h.Local().IgnoresProbe(0) }
func (*fakeHost) SendToAnyPeer([]byte, string) {}
func (*fakeHost) Admit([]Node) error           { return nil }
func (*fakeHost) Listed([]Node)                {}
func (*fakeHost) Conflict(_, _ Node)           {}
func (*fakeHost) PushPullsNeeded(Address) int  { return 1 }
