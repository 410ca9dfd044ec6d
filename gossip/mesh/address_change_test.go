package mesh

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A dhcpHost is a machine with a container bridge and the given other addresses.
type dhcpHost struct {
	routed string // the source address of all routes; empty if there is no route
	extra  string
}

func (dhcpHost) resolve(_ context.Context, name string) ([]netip.Addr, error) {
	ip, err := netip.ParseAddr(name)
	return []netip.Addr{ip}, err
}

func (h dhcpHost) source(netip.Addr) (netip.Addr, error) {
	if h.routed == "" {
		return netip.Addr{}, syscall.ENETUNREACH
	}
	return netip.MustParseAddr(h.routed), nil
}

func (h dhcpHost) interfaces() (all []hostInterface, _ error) {
	for _, a := range []string{"172.17.0.1", h.routed, h.extra} {
		if a != "" {
			all = append(all, hostInterface{addrs: []netip.Addr{netip.MustParseAddr(a)}})
		}
	}
	return all, nil
}

func TestNextAddress(t *testing.T) {
	const initial, other = "10.0.0.1", "10.0.0.2"
	for _, c := range []struct {
		name, bind, advertise, current string
		host                           dhcpHost
		want                           string
		lost                           bool
	}{
		{name: "unchanged", bind: "0.0.0.0", current: initial, host: dhcpHost{routed: initial}},
		{name: "replaced", bind: "0.0.0.0", current: initial, host: dhcpHost{routed: other}, want: other},
		{name: "another address is added", bind: "0.0.0.0", current: initial, host: dhcpHost{other, initial}},
		{name: "only the bridge is left", bind: "0.0.0.0", current: initial, lost: true},
		{name: "the initial address is back", bind: "0.0.0.0", current: other, host: dhcpHost{initial, other}, want: initial},
		{name: "bound to the lost address", bind: initial, current: initial, host: dhcpHost{routed: other}, lost: true},
		{name: "configured", bind: "0.0.0.0", advertise: initial + ":7950", current: initial, host: dhcpHost{routed: other}},
	} {
		cfg := &Config{Bind: c.bind + ":7950", Advertise: c.advertise, Join: []string{"10.0.0.9:7950"}, Network: systemNetwork{}}
		bound := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(cfg.Bind))
		next, lost := nextAddress(t.Context(), cfg, netip.MustParseAddr(initial), netip.MustParseAddr(c.current), nil, bound, c.host)
		if want, _ := netip.ParseAddr(c.want); next != want || lost != c.lost {
			t.Errorf("%s: got %v, lost %v; want %v, %v", c.name, next, lost, want, c.lost)
		}
	}
}

// Members that serf has forgotten in a restart still fail and are reaped.
func TestOrphansFailAndAreReaped(t *testing.T) {
	var timings Timings
	timings.setDefaults()
	r := newRoster(hello{name: "self", inc: 1}, nil, timings, rand.New(rand.NewPCG(1, 1)))
	r.reapAfter = time.Hour
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	alive := Member{Name: "alive", Inc: 2, Status: StatusAlive}
	r.updateMember(start, alive)
	r.updateMember(start, Member{Name: "dead", Inc: 3, Status: StatusAlive})
	r.orphanAll(start)
	r.updateMember(start, alive)
	for _, step := range []struct {
		after time.Duration
		want  Status
	}{{time.Second, StatusAlive}, {orphanTimeout, StatusFailed}, {time.Hour, StatusFailed}, {time.Hour + orphanTimeout, StatusReaped}} {
		r.tick(start.Add(step.after), 0)
		if got := r.records["dead"].member.Status; got != step.want || r.records["alive"].member.Status != StatusAlive {
			t.Errorf("after %v: the orphan is %v, want %v; the other member is %v", step.after, got, step.want, r.records["alive"].member.Status)
		}
	}
}

// A wildcardListener is a listener of which only the address is used.
type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 7950} }

// A bootingHost has only its container bridge until the time of its DHCP lease.
type bootingHost struct {
	dhcpHost
	lease time.Time
}

func (h bootingHost) source(to netip.Addr) (netip.Addr, error) {
	if time.Now().Before(h.lease) {
		return dhcpHost{}.source(to)
	}
	return h.dhcpHost.source(to)
}

// A node that starts while only a container bridge is up moves to the address that comes later.
func TestGuessedAddressYieldsToRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Mesh{
			cfg:       Config{Bind: "0.0.0.0:7950", Network: systemNetwork{}},
			host:      bootingHost{dhcpHost{routed: "10.0.0.1"}, time.Now().Add(time.Minute)},
			transport: &transport{tcp: wildcardListener{}, ip: net.IP{172, 17, 0, 1}},
			me:        Member{Addr: "172.17.0.1:7950"},
			roster:    &roster{},
			moved:     make(chan struct{}, 1),
		}
		go m.watchAddress(t.Context())
		time.Sleep(2 * time.Minute)
		m.mu.Lock()
		defer m.mu.Unlock()
		if got := m.addressing.next.String(); got != "10.0.0.1:7950" {
			t.Errorf("the next address is %s, want 10.0.0.1:7950", got)
		}
	})
}
