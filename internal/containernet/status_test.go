package containernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A fakeFirewall drops the packets that containers send to one subnet.
type fakeFirewall struct {
	ContainerProber
	runtime *fakeRuntime
	dropped netip.Prefix
}

func (f fakeFirewall) Attachments(h Host) ([]Attachment, bool, error) {
	return f.runtime.Attachments(h)
}

func (f fakeFirewall) Connect(from Attachment, to netip.Addr) (bool, error) {
	return !from.Addr.IsValid() || !f.dropped.Contains(to), nil
}

func (fakeFirewall) Query(context.Context, Attachment, netip.Addr, string) (netip.Addr, bool, error) {
	return netip.Addr{}, true, nil
}

func TestDiagnosisOfNamedNetworks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		_, hosts := newWireGuardHosts(t, c, 2)
		a, b := hosts[0], hosts[1]
		must(t, a.create("shop"))
		awaitNetworks(t, hosts, "shop")
		must(t, a.create("blog"))
		awaitNetworks(t, hosts, "shop", "blog")
		here, there := a.segments()[0].Subnet, b.segments()[0].Subnet
		web := here.Addr().Next().Next()
		a.runtime.set(Container{Name: "web", Network: "shop", Addr: web}, Container{Name: "cache", Network: "shop", Addr: web.Next()})
		b.runtime.set(Container{Name: "db", Network: "shop", Addr: there.Addr().Next().Next()})
		nodetest.Settle(5 * time.Second)
		state, err := LoadState(a.options.Dir)
		must(t, err)
		p := &fakePath{
			own: state.Host.TunnelAddr(), route: Route{Device: WireGuardName}, mtu: MaxMTU,
			peer: wireguard.Peer{Key: b.record().WireGuard.Key, Subnets: []netip.Prefix{b.subnet()}, Established: true},
		}
		for dropped, want := range map[netip.Prefix]string{{}: "", there: "on the network shop, its containers do not answer", here: "web cannot connect to the container cache"} {
			r, err := Examine(t.Context(), ExamineOptions{
				Cluster: a.options.Cluster, Agent: a, Catalog: a.options.Catalog, Local: &state, Dir: a.options.Dir, Refusal: a.options.Refusal,
				Running: true, Prober: p, WireGuard: p, Containers: fakeFirewall{runtime: a.runtime, dropped: dropped}, Runtime: a.runtime,
			})
			must(t, err)
			named := len(r.Problems) == 1 && r.Problems[0].Code == problem.NetForward && strings.Contains(r.Problems[0].Cause, want)
			if want == "" && len(r.Problems) > 0 || want != "" && !named {
				t.Errorf("dropping %v gives the problems %+v, want %q", dropped, r.Problems, want)
			}
			if !slices.Equal(r.Hosts[1].Untested, []string{"blog", NetworkName}) || !strings.Contains(fmt.Sprint(r.Notes), "not tested with a2: the networks blog, meshkv") {
				t.Errorf("%q are untested, with the notes %q; want blog and meshkv", r.Hosts[1].Untested, r.Notes)
			}
		}
	})
}

// A brokenRuntime cannot create networks while broken is set.
type brokenRuntime struct {
	*fakeRuntime
	broken atomic.Bool
}

func (r *brokenRuntime) Create(ctx context.Context, h Host, s Segment) error {
	if r.broken.Load() {
		return errors.New("cannot create " + s.Name)
	}
	return r.fakeRuntime.Create(ctx, h, s)
}

func TestNetworkStatusFollowsTheRuntime(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1})
		h := hosts[0]
		if err := h.create("shop"); !errors.Is(err, ErrNotJoined) || strings.Contains(err.Error(), "net init") {
			t.Errorf("after Init, got %v, want only the advice to start the hosts", err)
		}
		r := &brokenRuntime{fakeRuntime: h.runtime}
		h.options.Runtime = r
		h.join()
		awaitAgreement(t, h)
		must(t, h.create("blog"))
		must(t, h.create("shop"))
		awaitNetworks(t, hosts, "blog", "shop")
		for _, step := range []struct {
			change func()
			want   string // for meshkv, blog and shop
		}{
			{func() { r.down = true }, "the runtime is down; the runtime is down; the runtime is down"},
			{func() { r.down = false }, "ready; ready; ready"},
			{func() { r.broken.Store(true); r.exists = false; delete(r.networks, "blog") }, "cannot create meshkv; cannot create blog; ready"},
			{func() { r.broken.Store(false) }, "ready; ready; ready"},
		} {
			r.with(step.change)
			wait.Notify(r.events)
			nodetest.Settle(5 * time.Second)
			networks, err := Networks(t.Context(), h.Node, h.options.Catalog)
			must(t, err)
			var states []string
			for _, n := range networks {
				states = append(states, n.Describe(n.Hosts[0]))
			}
			if got := strings.Join(states, "; "); got != step.want {
				t.Errorf("got %q, want %q", got, step.want)
			}
		}
	})
}
