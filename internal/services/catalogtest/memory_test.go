package catalogtest

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestSomeServicesRegisterAtTheMemoryLimit(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const reserved = 64
		m := c.Form(nodetest.Shape{Agents: 2})
		m[0].Node.SetMaxMemory(1)
		for i := range reserved {
			register(t, m[0], client.Service{Name: "web", ID: fmt.Sprint(i)})
		}
		wantError(t, "one more", m[0].Node.Services().Register(t.Context(), client.Service{Name: "web"}, nil), client.ErrFull)
		nodetest.Await(t, "the instances at the peer", func() bool {
			r, _ := m[1].Node.Services().Instances(t.Context(), nil)
			return len(r.Instances) == reserved
		})
	})
}
