package catalogtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// wantFirstAnswer checks the answers of the Go API and of DNS lookups once m is ready.
func wantFirstAnswer(t *testing.T, m *nodetest.Machine, service, want string) {
	t.Helper()
	must(t, m.Node.WaitReady(t.Context()))
	found, err := m.Node.API().ServiceLookup().Instances(service)
	if got := describe(client.ServiceResult{Instances: found}, err); got != want {
		t.Errorf("the first lookup at %s: got %q, want %q", m.Name(), got, want)
	}
	if got := instances(t, m, service); got != want {
		t.Errorf("the first query at %s: got %q, want %q", m.Name(), got, want)
	}
}

func TestDeadNodeIsCriticalFromTheFirstAnswer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 4})
		register(t, m[0], client.Service{Name: "web"})
		register(t, m[3], client.Service{Name: "web"})
		nodetest.Settle(settled)
		m[1].Stop()
		m[3].Crash()
		nodetest.Settle(20 * time.Second)
		const want = "a1/web=passing a4/web=critical"
		m[1].Start()
		wantFirstAnswer(t, m[1], "web", want)
		wantFirstAnswer(t, c.Start(node.Config{Name: "new", Join: []string{m[0].Node.MeshAddr()}}), "web", want)

		c.Net.Isolate("a3") // it has never served a query
		m[2].Crash()
		m[2].Start()
		nodetest.Await(t, "a3 answers", func() bool { return !strings.HasPrefix(instances(t, m[2], "web"), "joining") })
		if got := instances(t, m[2], "web"); got != want {
			t.Errorf("after a restart without contact: got %q, want %q", got, want)
		}
	})
}

func TestReturningNodeRevivesNothing(t *testing.T) {
	t.Parallel()
	for name, wipe := range map[string]bool{"reboot": false, "empty disk": true} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				m := c.Form(nodetest.Shape{Agents: 3})
				nodetest.Settle(settled)
				withTTL := func(id string, ttl time.Duration) client.Service {
					return client.Service{Name: "web", ID: id, Checks: []client.HealthCheck{{TTL: ttl, Status: client.CheckPassing}}}
				}
				register(t, m[2], withTTL("short", 15*time.Second))
				register(t, m[2], withTTL("long", time.Hour))
				must(t, m[2].Node.Services().Register(t.Context(), client.Service{Name: "web", ID: "held"}, &client.RegisterOptions{Transient: true}))
				nodetest.Settle(2 * time.Second)
				m[2].Crash()
				nodetest.Settle(30 * time.Second)
				await(t, m[0], "web", "a3/held=critical a3/long=critical a3/short=critical")
				states, want := follow(t, m[0], "web"), "a3/long=passing a3/short=critical"
				if wipe {
					m[2].Disk.Wipe()
					want = ""
				}
				m[2].Start()
				wantFirstAnswer(t, m[2], "web", want)
				await(t, m[0], "web", want)
				nodetest.Settle(settled)
				for _, state := range states() {
					if strings.Contains(state, "=passing") && (wipe || strings.Count(state, "=passing") > 1 || !strings.Contains(state, "long=passing")) {
						t.Errorf("a peer reported %q", state)
					}
				}
			})
		})
	}
}

func TestNewClusterAnswersOnceReady(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		first, start := c.Start(node.Config{Name: "a1"}), time.Now()
		second := c.Start(node.Config{Name: "a2", Join: []string{first.Node.MeshAddr()}})
		wantFirstAnswer(t, second, "web", "")
		register(t, second, client.Service{Name: "web"})
		wantFirstAnswer(t, second, "web", "a2/web=passing")
		if took := time.Since(start); took > time.Second {
			t.Errorf("the node took %v to answer", took)
		}
	})
}

func TestReadyWithoutASourceForTheCatalog(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) {
			if cfg.Name != "a3" {
				cfg.Keyspaces = []string{"other"}
			}
		}})
		register(t, m[2], client.Service{Name: "web"})
		nodetest.Settle(settled)
		m[2].Crash()
		nodetest.Settle(20 * time.Second)
		added := c.Start(node.Config{Name: "new", Join: []string{m[0].Node.MeshAddr()}})
		nodetest.Settle(settled)
		if reasons := added.Node.NotReady(); len(reasons) > 0 {
			t.Errorf("not ready: %q", reasons)
		}
		_, err := added.Node.Services().Instances(t.Context(), &client.ServiceQuery{Service: "web"})
		wantError(t, "a query without the catalog", err, client.ErrJoining)
		m[2].Start()
		await(t, added, "web", "a3/web=passing")
	})
}

func TestHeartbeatsFollowTheShortestLifetime(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a1"})
		for _, step := range []struct {
			checks      []client.HealthCheck
			least, most int // heartbeats within 30 s
		}{
			{nil, 0, 0},
			{[]client.HealthCheck{{TTL: time.Minute}}, 1, 3},
			{[]client.HealthCheck{{TTL: 2 * time.Second}}, 24, 26},
		} {
			register(t, m, client.Service{Name: "web", Checks: step.checks})
			seen := make(map[string]bool)
			for range 60 {
				nodetest.Settle(500 * time.Millisecond)
				text, err := os.ReadFile(filepath.Join(m.Disk.Dir, "services", "heartbeat"))
				must(t, err)
				seen[string(text)] = true
			}
			if got := len(seen) - 1; got < step.least || got > step.most {
				t.Errorf("checks %+v: got %d heartbeats, want %d to %d", step.checks, got, step.least, step.most)
			}
		}
	})
}
