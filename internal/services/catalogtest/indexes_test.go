package catalogtest

import (
	"maps"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// createIndexes returns the CreateIndex of each instance that m knows, by NODE/ID.
func createIndexes(t *testing.T, m *nodetest.Machine) map[string]uint64 {
	t.Helper()
	nodetest.Settle(settled)
	r, err := m.Node.Services().Instances(t.Context(), nil)
	must(t, err)
	all := make(map[string]uint64)
	for _, i := range r.Instances {
		all[i.Node.Name+"/"+i.Service.ID] = i.CreateIndex
	}
	return all
}

func TestCreateIndexIsAssignedOnce(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 2})
		register(t, m[1], client.Service{Name: "db"})
		declare(t, m[1], "file")
		first := createIndexes(t, m[0])
		if first["a2/db"] <= 1 || first["a2/file"] <= first["a2/db"] || first["a2/file"] >= 1e14 {
			t.Fatalf("got the indexes %v", first)
		}
		restart := func(down time.Duration) {
			m[1].Crash()
			nodetest.Settle(down)
			m[1].Start()
			declare(t, m[1], "file")
		}
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"a new port", func() { register(t, m[1], client.Service{Name: "db", Port: 1}) }},
			{"a short restart", func() { restart(0) }},
			{"a long restart", func() { restart(time.Minute) }},
		} {
			step.do()
			if got := createIndexes(t, m[0]); !maps.Equal(got, first) {
				t.Fatalf("after %s: got %v, want %v", step.name, got, first)
			}
		}
		must(t, m[1].Node.Services().Deregister(t.Context(), "db"))
		register(t, m[1], client.Service{Name: "db"})
		if got := createIndexes(t, m[0]); got["a2/db"] <= first["a2/file"] {
			t.Errorf("after deregistering: got %v, and before %v", got, first)
		}
	})
}
