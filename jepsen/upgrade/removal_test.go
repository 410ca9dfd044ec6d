//go:build linux && integration

package upgrade

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// The upgraded server has no replica of the placement table, and the others cannot check the generation that it removes.
func TestRemovalThroughReleasedServers(t *testing.T) {
	t.Parallel()
	before, now := released[v050.commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 4, Servers: 4, Binary: before, Plain: true})
	spare := c.Nodes[3]
	c.restart(spare, now)
	c.awaitMembers(c.Nodes)
	c.awaitReady(spare)
	c.meshkv(spare, now, "keyspace", "create", "doomed", "--mode", "strong", "--timeout", waitTimeout.String())
	c.meshkv(spare, now, "keyspace", "rm", "doomed", "--yes", "--timeout", waitTimeout.String())
	must(t, c.Await(c.ctx, c.Nodes, waitTimeout, "learn of the removal", func(n *lab.Node) (bool, error) {
		return !strings.Contains(c.meshkv(n, n.Binary, "keyspace", "ls", "-o", "raw"), "doomed"), nil
	}))
}
