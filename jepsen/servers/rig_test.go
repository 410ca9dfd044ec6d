//go:build linux && integration

package servers

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

const (
	keyspace     = "servers"
	servingAfter = time.Minute
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "meshkv-servers-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	program = sync.OnceValues(func() (string, error) { return process.Build(context.Background(), dir, "") })
	_, _ = program() // before any test starts its deadline; newCluster reports the error
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// program builds meshkv, once for all tests.
var program func() (string, error)

// newCluster makes servers that do not run yet. They are closed with the test.
func newCluster(t *testing.T, n int, plain bool) *lab.Cluster {
	t.Helper()
	binary, err := program()
	if err != nil {
		t.Fatal(err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvsrv", Nodes: n, Servers: n, Binary: binary, Dir: t.TempDir(), Plain: plain})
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

// begin starts the servers, and makes the keyspace.
func begin(t *testing.T, ctx context.Context, c *lab.Cluster, voters int) {
	t.Helper()
	if err := c.StartAll(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.CreateStrong(ctx, keyspace, voters, servingAfter); err != nil {
		t.Fatal(err)
	}
}

// running are the servers with a process.
func running(c *lab.Cluster) []*lab.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *lab.Node) bool { return n.Pid() == 0 })
}

// clientOf is connected to a server.
func clientOf(t *testing.T, ctx context.Context, n *lab.Node) *client.Client {
	t.Helper()
	c, err := n.Client(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return c
}
