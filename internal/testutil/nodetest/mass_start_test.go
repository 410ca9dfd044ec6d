package nodetest_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var massStartSize = flag.Int("mass-start", 30, "nodes of TestMassStartAndRestart")

// TestMassStartAndRestart founds a large cluster in which each node registers a service, and later
// restarts some agents after a crash. It logs what that costs.
func TestMassStartAndRestart(t *testing.T) {
	const servers, crashes = 3, 5
	size := *massStartSize
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		var all []*nodetest.Machine
		for i := range size {
			cfg := node.Config{Name: fmt.Sprint("n", i), Logger: slog.New(slog.DiscardHandler)}
			if i < servers {
				cfg.Server, cfg.BootstrapServers = true, []string{"n0", "n1", "n2"}
			} else if i < size-crashes {
				cfg.Durability = node.DurabilityMemory
			}
			if i > 0 {
				cfg.Join = []string{all[(i-1)%servers].Host.Addr(7950)}
			}
			all = append(all, c.NewMachine(cfg))
		}
		awaitPassing := func(count int) time.Duration {
			start := time.Now()
			for _, m := range all[:count] {
				for passing(m) != count {
					if time.Since(start) > 5*time.Minute {
						t.Fatalf("%d instances pass at %s, want %d", passing(m), m.Name(), count)
					}
					nodetest.Settle(100 * time.Millisecond)
				}
			}
			return time.Since(start)
		}

		for _, m := range all {
			m.Start()
			go func() {
				must(0, m.Node.WaitReady(t.Context()))
				must(0, m.Node.Services().Register(t.Context(), client.Service{Name: "web", Port: 80}, nil))
			}()
			time.Sleep(20 * time.Millisecond)
		}
		founded := nodetest.AwaitNil(t, func() error {
			return all[0].Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "strong", Mode: string(client.ModeStrong)})
		})
		awaitPassing(size)
		nodetest.Settle(5 * time.Second)
		links := sampleOf(all).sum("meshkv_links_made_total")
		t.Logf("start: a strong keyspace after %v; per node: %.1f links, %.0f frames, %.0f kB", founded, links,
			sampleOf(all).sum("meshkv_keyspace_sent_frames_total"), float64(c.Net.Sent())/1e3/float64(size))

		nodetest.Settle(25 * time.Second) // until the nodes have warmed up and saved their members
		crashed := all[size-crashes:]
		for _, m := range crashed {
			m.Crash()
		}
		awaitPassing(size - crashes)
		nodetest.Settle(3 * time.Second)
		for _, m := range crashed {
			m.Start()
		}
		took := awaitPassing(size)
		links = sampleOf(crashed).sum("meshkv_links_made_total")
		t.Logf("restart: passing after %v; %.1f links per restarted node", took, links)
		if others := float64(size - crashes); links >= others {
			t.Errorf("a restarted node opened %.1f links, as if it had dialed all %.0f live members", links, others)
		}
	})
}

// passing returns how many instances pass at m, or 0 while m cannot tell.
func passing(m *nodetest.Machine) int {
	if len(m.Node.NotReady()) > 0 {
		return 0
	}
	r, _ := m.Node.Services().Instances(context.Background(), &client.ServiceQuery{Service: "web", Status: []client.CheckStatus{client.CheckPassing}})
	return len(r.Instances)
}
