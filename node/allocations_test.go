package node_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/alloctest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// The tests in this file count the allocations of whole calls, in the client, all nodes
// and the simulated network. Scheduling changes such counts slightly, so the limits of
// remote calls are about 10% above the usual counts. The network has no delay, so that
// virtual time stands still and background work is not counted.

func TestAllocationsOfEventualCalls(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		cluster.Net.SetDelay(testnet.Route{}, 0)
		m := startInMemory(cluster, node.Config{Name: "n"})
		ks := open(t, m, "ks")
		mustPut(t, ks, "some/key", "", nil)
		synctest.Wait() // do not count the goroutines that start with the node and the keyspace
		limitPutAndGet(t, "embedded", ks, 2, 0)
		remote := openAt(t, m.Client(nil), "ks")
		limitPutAndGet(t, "remote", remote, 27, 20)
	})
}

func TestAllocationsOfStrongCalls(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers := cluster.Form(nodetest.Shape{Servers: 3})
		cluster.CreateStrong("ks", 3)
		cluster.Net.SetDelay(testnet.Route{}, 0)
		for _, m := range servers {
			c := m.Client(nil)
			info, err := c.StrongInfo(t.Context(), "ks")
			if err != nil {
				t.Fatal(err)
			}
			ks := openStrong(t, c, "ks")
			if m.Name() == info.Leader {
				limitPutAndGet(t, "leader", ks, 300, 86)
			} else {
				limitPutAndGet(t, "follower", ks, 350, 79)
			}
		}
	})
}

// A putGetter is an eventual or a strong keyspace.
type putGetter interface {
	Put(ctx context.Context, key string, value []byte, o *client.PutOptions) (client.Version, error)
	Get(ctx context.Context, key string, o *client.GetOptions) (client.Entry, error)
}

func limitPutAndGet(t *testing.T, where string, ks putGetter, putLimit, getLimit int) {
	t.Helper()
	ctx, value := t.Context(), make([]byte, 100)
	alloctest.AtMost(t, where+" Put", putLimit, func() error {
		_, err := ks.Put(ctx, "some/key", value, nil)
		return err
	})
	alloctest.AtMost(t, where+" Get", getLimit, func() error {
		_, err := ks.Get(ctx, "some/key", nil)
		return err
	})
}
