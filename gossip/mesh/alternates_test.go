package mesh

import (
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	refusalnote "github.com/meshkv/meshkv/internal/base/refusal"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A dynamicDNS resolves every name to one address.
type dynamicDNS struct {
	*testnet.Host
	ip *atomic.Pointer[netip.Addr]
}

func (d dynamicDNS) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return []netip.Addr{*d.ip.Load()}, nil
}

// A member that cannot be dialed, and whose seed is an old address, follows the name of its peer.
func TestMemberFollowsAName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		var ip atomic.Pointer[netip.Addr]
		startOn := func(host string, inc uint64) *node {
			h := c.net.Host(host)
			ip.Store(new(h.IP()))
			c.net.Block(testnet.Route{From: host, To: "home", Traffic: testnet.Requests})
			return c.start("vps", inc, func(cfg *Config) {
				cfg.Network, cfg.Bind, cfg.Advertise = dynamicDNS{h, &ip}, h.Addr(meshPort), "vps.test"
			})
		}
		vps := startOn("old", incNow(1))
		home := c.start("home", incNow(2), func(cfg *Config) { cfg.Network = dynamicDNS{c.net.Host("home"), &ip} }, vps.Addr())
		waitFullMesh(waitTimeout, vps, home)
		time.Sleep(waitTimeout)
		vps.kill()
		home.sees(waitTimeout, StatusFailed, "vps")
		vps = startOn("new", incNow(3))
		waitFullMesh(3*waitTimeout, vps, home)
	})
}

// Streams and packets go to the alternate if the advertised address leads nowhere.
func TestAlternateReplacesTheAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		var own, others atomic.Pointer[netip.Addr]
		own.Store(new(netip.MustParseAddr("192.0.2.1")))
		others.Store(new(c.net.Host("a").IP()))
		a := c.start("a", incNow(1), func(cfg *Config) {
			cfg.Network, cfg.Bind, cfg.Advertise = dynamicDNS{c.net.Host("a"), &own}, c.net.Host("a").Addr(meshPort), "a.test"
		})
		seed := c.net.Host("a").Addr(meshPort)
		b := c.start("b", incNow(2), func(cfg *Config) { cfg.Network = dynamicDNS{c.net.Host("b"), &others} }, seed)
		waitFullMesh(waitTimeout, a, b)
		b.reaches(a)
		b.until("the alternate is in use", waitTimeout, func() bool { return b.transport.route("a").address(a.Addr()) == seed })
		if err := b.verifyMember(t.Context(), a.Addr(), "a"); err != nil {
			t.Error(err)
		}
	})
}

// A nicHost has one interface with the given addresses, and a bridge.
type nicHost struct {
	host
	addrs []netip.Addr
}

func (h nicHost) source(to netip.Addr) (netip.Addr, error) {
	return h.addrs[slices.IndexFunc(h.addrs, func(a netip.Addr) bool { return a.Is4() == to.Is4() })], nil
}

func (h nicHost) interfaces() ([]hostInterface, error) {
	return []hostInterface{{"docker0", []netip.Addr{netip.MustParseAddr("172.17.0.1"), netip.MustParseAddr("fd00::1")}}, {"eth0", h.addrs}}, nil
}

func TestSiblingAddrs(t *testing.T) {
	v4, v6, mapped := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("203.0.113.1")
	for _, c := range []struct {
		advertised netip.Addr
		secured    bool
		want       []netip.Addr
	}{{v4, false, []netip.Addr{v6}}, {v6, false, []netip.Addr{v4}}, {mapped, true, []netip.Addr{v4, v6}}, {mapped, false, nil}} {
		if got := siblingAddrs(nicHost{addrs: []netip.Addr{v4, v6}}, c.advertised, c.secured); !slices.Equal(got, c.want) {
			t.Errorf("with %v advertised (secured: %v): got %v, want %v", c.advertised, c.secured, got, c.want)
		}
	}
}

func TestNearestRelayIsTheRendezvous(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(relays.Max+2, nil)
		for i, name := range []string{"h", "i"} {
			near := nodes[i].self.name
			for _, n := range nodes {
				if n.self.name != near {
					c.net.SetDelay(testnet.Route{From: name, To: n.self.name}, 150*time.Millisecond)
				}
			}
			h := c.start(name, incNow(9), behindNAT, nodes[0].Addr())
			time.Sleep(waitTimeout)
			h.Mesh.mu.Lock()
			got := h.roster.meetingPoints(time.Now(), "", h.relayLink)
			h.Mesh.mu.Unlock()
			expect(t, "meeting points of "+name, got, []string{near})
		}
	})
}

// Two members behind NAT meet at a distant relay if one of them cannot reach the other's nearest.
func TestRendezvousAvoidsAnUnreachableRelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		public := c.form(2, nil)
		near, far := public[0].self.name, public[1].self.name
		c.net.SetDelay(testnet.Route{From: "h", To: far}, 150*time.Millisecond)
		h, i := c.start("h", incNow(8), behindNAT, public[1].Addr()), c.start("i", incNow(9), behindNAT, public[1].Addr())
		waitFullMesh(waitTimeout, h, i, public[0], public[1])
		time.Sleep(waitTimeout)
		c.net.Block(testnet.Route{From: "i", To: near, Traffic: testnet.Requests})
		h.reaches(i)
	})
}

func TestRefusalIsRecorded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster(t), t.TempDir()
		a, original := c.startPair(nil)
		name := original.self.name
		startClone := func(inc int) *node {
			return c.start("clone", incNow(inc), func(cfg *Config) { cfg.Name, cfg.IdentityPath = name, filepath.Join(dir, "identity") }, a.Addr())
		}
		startClone(8).losesNameTo(waitTimeout, original)
		if refusalnote.Reason(dir, name) == "" {
			t.Fatal("the refused node has left no note")
		}
		original.kill()
		a.sees(waitTimeout, StatusFailed, name)
		startClone(9).until("the note is gone", 2*waitTimeout, func() bool { return refusalnote.Reason(dir, name) == "" })
	})
}
