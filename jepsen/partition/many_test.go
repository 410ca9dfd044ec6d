//go:build linux && integration

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

var (
	manyFlag  = flag.Int("many", 12, "number of nodes in TestManyNodes")
	apartFlag = flag.Duration("apart", 3*time.Second, "length of the partition in TestManyNodes")
)

// A large cluster converges after a partition during which every node puts and deletes keys.
// The nodes run in this process, because a small machine cannot run that many binaries.
func TestManyNodes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), *apartFlag+10*time.Minute)
	defer cancel()
	network := testnet.New(1)
	var nodes []*node.Node
	var names, seeds []string
	for i := range *manyFlag {
		name := fmt.Sprintf("n%d", i+1)
		n, err := node.Start(ctx, node.Config{Name: name, Cluster: t.Name(), Bind: "127.0.0.1:0", HTTP: "off", Join: seeds, Network: network.Host(name)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := n.Stop(context.Background()); err != nil {
				t.Error(err)
			}
		})
		nodes, names = append(nodes, n), append(names, name)
		if len(seeds) < 3 {
			seeds = append(seeds, n.MeshAddr())
		}
	}
	began := time.Now()
	awaitAll(t, ctx, nodes, "see all members", func(n *node.Node) bool {
		members, err := n.Members(ctx)
		alive := func(m client.Member) bool { return m.Status == client.MemberAlive }
		return err == nil && !slices.ContainsFunc(members, func(m client.Member) bool { return !alive(m) }) && len(members) == len(nodes)
	})
	t.Logf("%d nodes see each other after %v", len(nodes), time.Since(began).Round(time.Millisecond))

	first, err := nodes[0].Keyspace(ctx, keyspaceName)
	if err == nil {
		_, err = first.Put(ctx, "key/0", nil, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	awaitAll(t, ctx, nodes, "complete the initial sync", func(n *node.Node) bool {
		status, err := n.Status(ctx)
		return err == nil && slices.ContainsFunc(status.Keyspaces, func(k client.KeyspaceStatus) bool { return k.Name == keyspaceName && !k.Joining })
	})

	half := len(nodes) / 2
	network.Partition(names[:half], names[half:])
	var writing sync.WaitGroup
	working, stop := context.WithTimeout(ctx, *apartFlag)
	defer stop()
	for i, n := range nodes {
		writing.Go(func() { writeRandomKeys(t, working, n, rand.New(rand.NewPCG(1, uint64(i)))) })
	}
	writing.Wait()
	if digestOf(t, ctx, nodes[0]) == digestOf(t, ctx, nodes[half]) {
		t.Fatal("the two sides have equal digests before healing")
	}
	network.Heal()
	healed := time.Now()
	awaitAll(t, ctx, nodes, "converge with the first node", func(n *node.Node) bool { return digestOf(t, ctx, n) == digestOf(t, ctx, nodes[0]) })
	t.Logf("equal %v after healing: %+v", time.Since(healed).Round(time.Millisecond), digestOf(t, ctx, nodes[0]))
}

// writeRandomKeys puts and deletes keys that all nodes share, until ctx is done.
func writeRandomKeys(t *testing.T, ctx context.Context, n *node.Node, rng *rand.Rand) {
	ks, err := n.Keyspace(ctx, keyspaceName)
	for err == nil && ctx.Err() == nil {
		key := fmt.Sprintf("key/%d", rng.IntN(1000))
		if rng.IntN(3) == 0 {
			_, err = ks.Delete(context.WithoutCancel(ctx), key, nil)
		} else {
			_, err = ks.Put(context.WithoutCancel(ctx), key, []byte(n.Name()), nil)
		}
		wait.Sleep(ctx, time.Duration(rng.Int64N(int64(time.Second))))
	}
	if err != nil {
		t.Errorf("%s: %v", n.Name(), err)
	}
}

func digestOf(t *testing.T, ctx context.Context, n *node.Node) client.Digest {
	t.Helper()
	ks, err := n.Keyspace(ctx, keyspaceName)
	if err != nil {
		t.Fatal(err)
	}
	d, err := ks.Digest(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// awaitAll waits until cond holds for all nodes in a single pass.
func awaitAll(t *testing.T, ctx context.Context, nodes []*node.Node, what string, cond func(*node.Node) bool) {
	t.Helper()
	for tick := time.NewTicker(20 * time.Millisecond); ; {
		i := slices.IndexFunc(nodes, func(n *node.Node) bool { return !cond(n) })
		if i < 0 {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("timeout: %s did not %s", nodes[i].Name(), what)
		case <-tick.C:
		}
	}
}
