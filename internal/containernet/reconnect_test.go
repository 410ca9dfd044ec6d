package containernet

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// withStoppedContainers runs a test on a host with the network shop and two stopped containers: db on
// that network, with the fixed address 10.48.0.9, and one on a user's former network of that name.
func withStoppedContainers(t *testing.T, test func(t *testing.T, h *testHost, db func() StoppedContainer)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := newHosts(t, c, nodetest.Shape{Servers: 1})[0]
		joinAll(t, h)
		must(t, h.create("shop"))
		nodetest.Settle(time.Second)
		r, foreign := h.runtime, StoppedContainer{Name: "old", Network: "shop", NetworkID: "foreign"}
		r.with(func() {
			r.inventory.Stopped = []StoppedContainer{{Name: "db", Network: "shop", NetworkID: r.inventory.Own[0].ID, FixedAddr: netip.MustParseAddr("10.48.0.9")}, foreign}
		})
		test(t, h, func() StoppedContainer {
			nodetest.Settle(5 * time.Second)
			v, _ := r.Inventory(t.Context())
			if v.Stopped[1] != foreign {
				t.Errorf("the container of the user's network has become %+v", v.Stopped[1])
			}
			return v.Stopped[0]
		})
	})
}

func TestReconnectPrecedesTheNewNetwork(t *testing.T) {
	withStoppedContainers(t, func(t *testing.T, h *testHost, db func() StoppedContainer) {
		h.kill()
		must(t, h.runtime.Remove(t.Context(), "shop"))
		r := &brokenRuntime{fakeRuntime: h.runtime}
		r.broken.Store(true)
		h.options.Runtime = r
		h.runDaemon()
		if c := db(); c.NetworkID != "" || c.FixedAddr.String() != "10.48.0.9" {
			t.Errorf("got %+v, want it reconnected with its address", c)
		}
	})
}

func TestFixedAddressFollowsTheRange(t *testing.T) {
	withStoppedContainers(t, func(t *testing.T, h *testHost, db func() StoppedContainer) {
		for _, start := range []string{"10.64.0.", "10.48.0."} {
			_, err := RemoveNetwork(t.Context(), h.Node, h.options.Catalog, "shop")
			must(t, err)
			_, err = h.createAndWait(Definition{Name: "shop", Range: netip.MustParsePrefix(start + "0/13")}, CreateOptions{})
			must(t, err)
			if c := db(); c.NetworkID != "" || c.FixedAddr.String() != start+"9" {
				t.Errorf("got %+v, want it reconnected with the address %s9", c, start)
			}
		}
	})
}

// The definition from the other side of a partition wins.
func TestFixedAddressPreventsAnAutomaticMove(t *testing.T) {
	withStoppedContainers(t, func(t *testing.T, h *testHost, db func() StoppedContainer) {
		before, shop := db(), Definition{Name: "shop", Range: netip.MustParsePrefix("10.64.0.0/13")}
		ks, err := h.Node.Keyspace(t.Context(), HostsKeyspace)
		must(t, err)
		must(t, putJSON(t.Context(), ks, shop.key(), shop, nil))
		if c := db(); c != before || !h.segments()[0].Subnet.Contains(c.FixedAddr) {
			t.Errorf("got %+v on %+v, want no change", c, h.segments())
		}
	})
}

func TestReconnectAfterLeaveAndJoin(t *testing.T) {
	withStoppedContainers(t, func(t *testing.T, h *testHost, db func() StoppedContainer) {
		must(t, h.leave())
		h.kill()
		h.join()
		if c := db(); c.NetworkID != "" {
			t.Errorf("got %+v, want it reconnected", c)
		}
	})
}

func TestUnknownNetworkIsLoggedOnce(t *testing.T) {
	withStoppedContainers(t, func(t *testing.T, h *testHost, _ func() StoppedContainer) {
		h.kill()
		var log strings.Builder
		h.options.Logger = slog.New(slog.NewTextHandler(&log, nil))
		h.runDaemon()
		nodetest.Settle(3 * runtimeInterval)
		h.kill()
		if got := log.String(); strings.Count(got, "docker network connect") != 1 || !strings.Contains(got, "connect shop old") {
			t.Errorf("want one command, for the container old, in:\n%s", got)
		}
	})
}
