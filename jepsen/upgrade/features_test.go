//go:build linux && integration

package upgrade

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// After a finished upgrade, a member that goes back to a version without a feature does not take
// the feature from the other nodes: neither while it runs, nor when it is down and they restart.
func TestFeaturesOutlastDowngradedMember(t *testing.T) {
	t.Parallel()
	before, now := released[v030.commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 2, Binary: before, Plain: true})
	n, old := c.Nodes[0], c.Nodes[1]
	c.meshkv(n, before, "put", "notes/k", "v")
	for _, n := range c.Nodes {
		c.restart(n, now)
		c.awaitMembers(c.Nodes)
	}
	must(t, c.Await(c.ctx, c.Nodes[:1], waitTimeout, "record the upgrade", func(n *lab.Node) (bool, error) {
		text, err := os.ReadFile(filepath.Join(n.Data(), "upgraded"))
		return strings.TrimSpace(string(text)) == strconv.Itoa(protocol.Latest), err
	}))
	use := func() {
		c.useLocalFeatures(n)
		c.meshkv(n, now, "service", "deregister", "tagged") // so that the next registration is a new one
	}

	c.restart(old, before)
	c.awaitMembers(c.Nodes)
	c.checkProtocol(n, v030)
	use()
	c.restart(n, now)
	c.awaitMembers(c.Nodes)
	c.awaitReady(n)
	use()
	must(t, old.Stop())
	c.awaitMembers(c.Nodes[:1])
	use()
}
