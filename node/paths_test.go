package node_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// Two servers behind NAT need the public one as their relay, unless they share a LAN.
func TestToleranceCountsRelays(t *testing.T) {
	t.Parallel()
	for homes, want := range map[int]int{1: 1, 2: 0} {
		t.Run(fmt.Sprint(homes, " homes"), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				vps := c.Start(node.Config{Name: "vps", Server: true, Init: true})
				for _, name := range []string{"h1", "h2"} {
					c.Net.Block(testnet.Route{From: "vps", To: name, Traffic: testnet.Requests})
					if homes == 2 {
						c.Net.Block(testnet.Route{From: map[string]string{"h1": "h2", "h2": "h1"}[name], To: name})
						c.Net.Host(name).Masquerade(netip.AddrFrom4([4]byte{198, 51, 100, name[1]}))
					}
					c.Start(node.Config{Name: name, Server: true, Join: []string{vps.JoinAddr(true)}})
				}
				nodetest.Settle(30 * time.Second)
				nodetest.AwaitNil(t, func() error {
					h := vps.Node.Health(t.Context())
					explained := strings.Contains(strings.Join(h.Reasons, " "), "vps is the only relay")
					if h.FailureTolerance == nil || *h.FailureTolerance != want || explained != (want == 0) {
						return fmt.Errorf("the health is %+v, want the tolerance %d", h, want)
					}
					return nil
				})
			})
		})
	}
}

func TestJoinTokenHasTheAdvertisedName(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "vps", Init: true, Advertise: "vps"})
		if join := m.JoinAddr(false); !strings.HasSuffix(join, "@vps") {
			t.Errorf("the token leads to %s", join[strings.LastIndex(join, "@"):])
		}
	})
}
