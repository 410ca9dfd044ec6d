package containernet

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A fakePath is what the probes of "net status" find between a host without containers and its only peer.
type fakePath struct {
	ContainerProber
	WireGuardDevice
	own netip.Addr

	route     Route
	dropEvery int // drop every n-th probe
	mtu       int
	peer      wireguard.Peer
	deviceErr error
}

const fakeRTT = 600 * time.Millisecond

func (p *fakePath) Ping(_ context.Context, to netip.Addr, sizes []int) ([]time.Duration, error) {
	rtts := make([]time.Duration, len(sizes))
	for i, size := range sizes {
		dropped := p.route.Device != WireGuardName || size > p.mtu || p.dropEvery != 0 && i%p.dropEvery == 0
		if to == p.own || !dropped {
			rtts[i] = fakeRTT
		}
	}
	return rtts, nil
}

func (p *fakePath) Route(netip.Addr) (Route, error)  { return p.route, nil }
func (p *fakePath) Peers() ([]wireguard.Peer, error) { return []wireguard.Peer{p.peer}, p.deviceErr }
func (p *fakePath) ForeignRoutes() ([]Use, error)    { return nil, nil }
func (p *fakePath) LastError() string                { return "" }

func (p *fakePath) Uses() ([]Use, error) { return nil, nil }

func (p *fakePath) DroppedSources(context.Context) (map[netip.Prefix]uint64, error) { return nil, nil }

func (p *fakePath) Attachments(Host) ([]Attachment, bool, error) { return nil, true, nil }

func (p *fakePath) ForwardingBlocked(context.Context, Host) (cause, fix string, err error) {
	return "", "", nil
}

type overloaded struct{ client.Caller }

func (overloaded) Call(context.Context, *client.Call) (client.Reply, error) {
	return client.Reply{}, client.ErrOverloaded
}

// Each cause is the only problem that is reported, and only a silent port is blamed on the port.
func TestDiagnosis(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		_, hosts := newWireGuardHosts(t, c, 2)
		a, b, network := hosts[0], hosts[1], c.Net
		a.kill() // so that the records stay as the cases set them
		b.kill()
		var p *fakePath
		var o ExamineOptions
		announce := func(h *testHost, edit func(*Host)) {
			r := h.record()
			edit(&r)
			h.putRecord(r)
			nodetest.Settle(time.Second)
		}
		sawRivals := func(witness, cloned *testHost) {
			rivals := []netip.AddrPort{netip.MustParseAddrPort("198.51.100.1:1"), netip.MustParseAddrPort("198.51.100.1:2")}
			announce(witness, func(r *Host) { r.Reach.Links = wireguard.Measurements{{ID: cloned.record().index(), Rivals: rivals}} })
			p.dropEvery = 2
		}
		noHandshake := func() { p.dropEvery, p.peer.Established, p.peer.Received = 1, false, 0 }
		for _, c := range []struct {
			name   string
			inject func()
			code   problem.Code
			text   string
		}{
			{"nothing", func() {}, "", ""},
			{"a peer with a smaller MTU", func() { announce(b, func(r *Host) { r.MTU = 1380 }); p.mtu = 1380 }, "", ""},
			{"a black hole that the route avoids", func() { p.mtu, p.route.MTU = 1300, 1280 }, "", ""},
			{"a black hole", func() { p.mtu = 1303 }, problem.NetMTU, "packets of 130"},
			{"a closed port", noHandshake, problem.NetWireGuard, "no WireGuard handshake at [192.0.2.3:7952]"},
			{"a closed port at the peer only", func() { noHandshake(); p.peer.Received = 148 }, problem.NetWireGuard, "in one direction"},
			{"a rejected key", func() { noHandshake(); p.peer.Subnets = nil }, problem.NetWireGuard, "has not accepted the key"},
			{"a VPN's rule", func() { noHandshake(); p.route = Route{Device: "wg0", Rule: "pref 50 lookup 51820"} }, problem.NetRoute, "'pref 50 lookup 51820' sends the packets for a2 to wg0"},
			{"an overlapping route", func() { p.route = Route{Device: "flannel.1", Prefix: b.subnet()} }, problem.NetRoute, "on flannel.1 overlaps"},
			{"a blackhole route", func() { p.route = Route{} }, problem.NetRoute, "rejects the packets for a2"},
			{"an overloaded agent", func() { p.dropEvery, o.Agent = 1, overloaded{} }, problem.NetUnknown, "could not be asked"},
			{"a peer of version 0.4 and only IPv6", func() { noHandshake(); o.Local.Host.Underlay = netip.MustParseAddr("2001:db8::1") }, problem.NetWireGuard, "a2 runs version 0.4"},
			{"packet loss", func() { p.dropEvery = 4 }, problem.NetLoss, "10 of 40 probes"},
			{"a clone of the peer", func() { sawRivals(a, b) }, problem.NetClone, "key of a2: a1 receives it alternately"},
			{"a clone of this host", func() { sawRivals(b, a) }, problem.NetClone, "key of a1: a2 receives it alternately"},
			{"a refused agent", func() { o.Cluster, o.Refusal = nil, func(string) string { return "name taken" } }, problem.NetClone, "refused the agent: name taken"},
			{"a stopped agent", func() { o.Cluster, o.Agent = nil, nil }, problem.NetDaemon, "the agent does not answer"},
			{"a frozen tunnel process", func() { p.deviceErr = wireguard.ErrFrozen }, problem.NetDaemon, "does not respond"},
			{"a fault at the peer", func() { p.dropEvery = 1 }, problem.NetUnknown, "its port was open"},
			{"a host that has just gone to sleep", func() { noHandshake(); network.Isolate(b.Name()) }, problem.NetHost, "asleep"},
			{"a host that sleeps", func() { noHandshake(); nodetest.Settle(time.Minute) }, problem.NetHost, "its agent is failed"},
		} {
			if c.code != problem.NetHost {
				announce(a, func(*Host) {})
				announce(b, func(*Host) {})
			}
			state, err := LoadState(a.options.Dir)
			must(t, err)
			p = &fakePath{
				own: state.Host.TunnelAddr(), route: Route{Device: WireGuardName}, mtu: MaxMTU,
				peer: wireguard.Peer{Key: b.record().WireGuard.Key, Subnets: []netip.Prefix{b.subnet()}, Established: true, Received: 92},
			}
			o = ExamineOptions{
				Cluster: a.options.Cluster, Agent: a, Catalog: a.options.Catalog, Local: &state, Dir: a.options.Dir, Refusal: a.options.Refusal,
				Running: true, Prober: p, WireGuard: p, Containers: p, Runtime: a.runtime,
			}
			c.inject()
			r, err := Examine(t.Context(), o)
			must(t, err)
			if c.code == "" {
				if len(r.Problems) > 0 || r.Hosts[1].RTT != float64(fakeRTT.Milliseconds()) {
					t.Errorf("%s: the problems are %v, and the round trip is %v ms", c.name, r.Problems, r.Hosts[1].RTT)
				}
			} else if len(r.Problems) != 1 || len(r.Hosts) != 2 || r.Problems[0].Code != c.code || !strings.Contains(r.Problems[0].Cause, c.text) {
				t.Errorf("%s: %d hosts have the problems %+v, want only %s: %s", c.name, len(r.Hosts), r.Problems, c.code, c.text)
			} else if blamesPort := strings.Contains(r.Problems[0].Fix, "allow UDP"); blamesPort != strings.HasPrefix(c.name, "a closed port") {
				t.Errorf("%s: the fix is %q", c.name, r.Problems[0].Fix)
			}
		}
	})
}

func TestEndpoints(t *testing.T) {
	host := func(addrs string) (h Host) {
		fields := strings.Fields(addrs)
		h.Underlay, h.Local, h.WireGuard = netip.MustParseAddr(fields[0]), netip.MustParsePrefix(fields[1]), &WireGuardInfo{}
		for _, addr := range fields[2:] {
			h.Reach.Addrs = append(h.Reach.Addrs, netip.MustParseAddr(addr))
		}
		return h
	}
	for _, c := range []struct{ name, self, peer, want string }{
		{"two subnets of a VPC", "203.0.113.1 10.0.1.5/24", "203.0.113.2 10.0.2.5/24", "10.0.2.5 203.0.113.2"},
		{"a home and a VPC", "192.168.1.5 192.168.1.5/24", "203.0.113.2 10.0.2.5/24", "203.0.113.2 10.0.2.5"},
		{"second interfaces", "203.0.113.1 203.0.113.1/32 10.0.0.1", "203.0.113.2 203.0.113.2/32 2001:db8::2 10.0.0.2", "10.0.0.2 203.0.113.2"},
		{"dual stack", "203.0.113.1 203.0.113.1/32 2001:db8::1", "203.0.113.2 203.0.113.2/32 2001:db8::2", "203.0.113.2 2001:db8::2"},
		{"only IPv6", "2001:db8::1 2001:db8::1/128", "203.0.113.2 203.0.113.2/32 2001:db8::2", "2001:db8::2"},
	} {
		var got []string
		for _, at := range endpoints(host(c.self), host(c.peer)) {
			got = append(got, at.Addr().String())
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: got %v, want %s", c.name, got, c.want)
		}
	}
}
