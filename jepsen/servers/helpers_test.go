//go:build linux && integration

package servers

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

const (
	keyspace       = "servers"
	servingTimeout = time.Minute
)

var sharedBinary agents.SharedBinary

func TestMain(m *testing.M) {
	defer sharedBinary.Remove()
	sharedBinary.Get(context.Background()) // build before any test's deadline starts; newCluster reports an error
	m.Run()
}

// newCluster creates n servers without starting them. They are stopped when the test
// ends.
func newCluster(t *testing.T, n int, plain bool) *lab.Cluster {
	t.Helper()
	c, err := lab.New(lab.Options{Kind: "mkvsrv", Nodes: n, Servers: n, Binary: sharedBinary.Path(t), Dir: t.TempDir(), Plain: plain})
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// startWithKeyspace starts the servers and creates the strong keyspace.
func startWithKeyspace(t *testing.T, ctx context.Context, c *lab.Cluster, voters int) {
	t.Helper()
	if err := c.StartAll(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.CreateStrong(ctx, keyspace, voters, servingTimeout); err != nil {
		t.Fatal(err)
	}
}

// running returns the servers whose process is running.
func running(c *lab.Cluster) []*lab.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *lab.Node) bool { return n.Pid() == 0 })
}

// clientOf returns a client that is connected to n.
func clientOf(t *testing.T, ctx context.Context, n *lab.Node) *client.Client {
	t.Helper()
	c, err := n.Client(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return c
}
