package catalogtest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Whatever needs no new file works after a restart on a disk without space.
func TestRestartWithoutSpace(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]int64{"low": 38 << 20, "full": 0} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				machines := c.Form(nodetest.Shape{Agents: 2})
				m, peer := machines[0], machines[1]
				stored := client.Service{Name: "stored", Checks: []client.HealthCheck{{TTL: time.Hour, Status: client.CheckPassing}}}
				register(t, m, stored)
				nodetest.Settle(time.Second) // the node creates the file for its heartbeats
				m.Disk.SetFree(free)
				m.Crash()
				m.Start()

				declare(t, m, "declared")
				register(t, m, stored)
				must(t, m.Node.Services().Register(t.Context(), client.Service{Name: "transient"}, &client.RegisterOptions{Transient: true}))
				_, err := m.Node.Hold(t.Context(), client.HoldEntry{Service: &client.Service{Name: "held"}})
				must(t, err)
				for _, service := range []string{"declared", "stored", "transient", "held"} {
					await(t, peer, service, m.Name()+"/"+service+"=passing")
				}
				wantError(t, "a new registration", m.Node.Services().Register(t.Context(), client.Service{Name: "new"}, nil), client.ErrFull)
			})
		})
	}
}

func TestDamagedRegistrationIsSkipped(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		register(t, m, client.Service{Name: "web"})
		paths, _ := filepath.Glob(filepath.Join(m.Disk.Dir, services.DirName, "*.json")) // the pattern is valid
		register(t, m, client.Service{Name: "db"})
		warns := func() bool {
			st, err := m.Node.Status(t.Context())
			must(t, err)
			return slices.ContainsFunc(st.Problems(), func(p client.Problem) bool { return p.Code == problem.ServiceDamaged && p.Subject == paths[0] })
		}
		for _, text := range []string{"", `{"format":1,`, `{}`} {
			m.Stop()
			must(t, os.WriteFile(paths[0], []byte(text), 0o600))
			m.Start()
			wantLocal(t, m, "db")
			if !warns() {
				t.Errorf("no warning about the file %q", text)
			}
			register(t, m, client.Service{Name: "web"})
			if warns() {
				t.Errorf("the warning about the file %q outlasts a new registration", text)
			}
		}
	})
}
