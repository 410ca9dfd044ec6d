package catalogtest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A node that answers pings but replicates with no peer cannot report a failed check, or delete
// an ephemeral key. The other nodes must treat it like one that has crashed.
func TestNodeThatCannotReplicateIsCritical(t *testing.T) {
	t.Parallel()
	restartWithSkew := func(skew time.Duration) func(*testing.T, *nodetest.Cluster, *nodetest.Machine) {
		return func(_ *testing.T, _ *nodetest.Cluster, m *nodetest.Machine) {
			m.Stop()
			m.SkewClock(skew)
			m.Start()
		}
	}
	for name, fault := range map[string]func(*testing.T, *nodetest.Cluster, *nodetest.Machine){
		"clock ahead":  restartWithSkew(2 * time.Hour),
		"clock behind": restartWithSkew(-2 * time.Hour),
		"TCP blocked": func(_ *testing.T, c *nodetest.Cluster, m *nodetest.Machine) {
			c.Net.Block(testnet.Route{From: m.Name(), Traffic: testnet.Streams})
			c.Net.Block(testnet.Route{To: m.Name(), Traffic: testnet.Streams})
		},
		"MTU black hole": func(t *testing.T, c *nodetest.Cluster, m *nodetest.Machine) {
			c.Net.SetMTU(testnet.Route{From: m.Name()}, 1300)
			register(t, m, client.Service{Name: "large", Tags: []string{"a"}, Meta: map[string]string{
				"a": strings.Repeat("a", 500), "b": strings.Repeat("b", 500), "c": strings.Repeat("c", 500),
			}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				nodetest.Settle(3 * time.Hour) // SWIM incarnations count from the start of virtual time
				m := c.Form(nodetest.Shape{Agents: 3})
				register(t, m[1], client.Service{Name: "web"})
				register(t, m[2], client.Service{Name: "web"})
				_, err := client.NewKeyspace(m[2].Node.API(), "app").Put(t.Context(), "here", nil, &client.PutOptions{Ephemeral: true})
				must(t, err)
				hidden := func() bool {
					_, err := client.NewKeyspace(m[0].Node.API(), "app").Get(t.Context(), "here", nil)
					return errors.Is(err, client.ErrNotFound)
				}
				nodetest.Settle(settled)
				const healthy, isolated = "a2/web=passing a3/web=passing", "a2/web=passing a3/web=critical"
				await(t, m[0], "web", healthy)
				if hidden() {
					t.Fatal("the ephemeral key has not replicated")
				}
				states := follow(t, m[0], "web")

				fault(t, c, m[2])
				t.Logf("critical after %v", await(t, m[0], "web", isolated))
				nodetest.Settle(time.Minute)
				wantStates(t, states(), healthy, isolated)
				if !hidden() {
					t.Error("the ephemeral key is still visible")
				}

				c.Net.Heal()
				m[2].SkewClock(0)
				t.Logf("passing after %v", await(t, m[0], "web", healthy))
			})
		})
	}
}
