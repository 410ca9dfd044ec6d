package containernet

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The survivor of two hosts cannot tell that it is not the one that is cut off.
func TestAliasPrefersLocalReplicaToUnreachableOne(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c, shared, _, _ := testResolver()
		hosts := cluster.Form(nodetest.Shape{Agents: 2})
		local := Container{Name: "db-1", Addr: shared(2), Aliases: []string{"db"}}
		remote := Container{Name: "db-2", Addr: shared(3), Aliases: []string{"db", "cache"}}
		for i, container := range []Container{local, remote} {
			must(t, hosts[i].Node.Services().Register(t.Context(), container.service(), nil))
		}
		nodetest.Settle(15 * time.Second)
		hosts[1].Crash()
		nodetest.Settle(time.Minute)
		all, err := hosts[0].Node.Services().Instances(t.Context(), nil)
		must(t, err)
		c.replace(all)
		for name, want := range map[string]string{"db": "db-1", "cache": "db-2"} {
			if got := c.resolve(t.Context(), name, shared(9)); got != want {
				t.Errorf("%s is %q, want %q", name, got, want)
			}
		}
	})
}
