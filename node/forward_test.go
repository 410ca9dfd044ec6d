package node_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A node without a replica of a keyspace receives none of its replication traffic, but
// can still read and write it.
func TestNonMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		out := cluster.Start(node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"a"}})
		mustPut(t, open(t, nodes[0], "a"), "k", "shared", nil)
		nodetest.Await(t, "the node receives the keyspace that it replicates", func() bool { return value(open(t, out, "a"), "k") == "shared" })
		before := received(t, out)

		b := open(t, nodes[1], "b")
		payload := strings.Repeat("x", 1000)
		for i := range 2000 {
			mustPut(t, b, fmt.Sprintf("k%04d", i), payload, nil)
		}
		nodetest.AwaitConverged(t, "b", nodes...)
		if holds(t, out, "b") {
			t.Error("the node has a replica of the keyspace")
		}
		if n := statusOf(t, out).Drops["keyspace_not_held"]; n != 0 {
			t.Errorf("%d frames of the keyspace reached the node", n)
		}
		if got := received(t, out) - before; got > 200_000 {
			t.Errorf("%d bytes reached the node while 2 MB were written to the keyspace", got)
		}

		remote := open(t, out, "b")
		nodetest.Await(t, "read at a member", func() bool { return value(remote, "k0001") == payload })
		mustPut(t, remote, "from-out", "1", nil)
		if v := value(remote, "from-out"); v != "1" {
			t.Errorf("own write: %s", v)
		}
		for _, n := range nodes {
			nodetest.Await(t, "the write reaches all members", func() bool { return value(open(t, n, "b"), "from-out") == "1" })
		}
		if d, err := remote.Delete(t.Context(), "from-out", nil); err != nil || !d.Deleted {
			t.Errorf("delete: %+v, %v", d, err)
		}
		if d, err := remote.Digest(t.Context()); err != nil || d.Entries != 2000 {
			t.Errorf("digest: %+v, %v", d, err)
		}
		count := 0
		for _, err := range remote.List(t.Context(), "k", nil) {
			if err != nil {
				t.Fatal(err)
			}
			count++
		}
		if count != 2000 {
			t.Errorf("listed %d keys", count)
		}
	})
}

func received(t *testing.T, n *nodetest.Machine) (bytes uint64) {
	t.Helper()
	for _, l := range statusOf(t, n).Links {
		bytes += l.RecvBytes
	}
	return bytes
}

// A forwarded watch survives the failure of the replica that serves it, and misses no
// change.
func TestForwardedWatchMoves(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"none"}})
		nodetest.Await(t, "members other than the seed", func() bool { return len(must(out.Node.Members(t.Context()))) == len(nodes)+1 })
		mustPut(t, open(t, nodes[0], "b"), "k1", "1", nil)
		nodetest.AwaitConverged(t, "b", nodes...)
		// n3 must have joined the keyspace before the others stop. Digests are equal a
		// moment earlier.
		joining := must(open(t, nodes[2], "b").Watch(t.Context(), "", nil))
		defer joining.Close()
		skipToSynced(t, joining)
		remote := open(t, out, "b")
		w := awaitWatch(t, remote)
		shown := make(map[string]string)
		follow := func(key, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			for shown[key] != want {
				ev, err := w.Next(ctx)
				if err != nil {
					t.Fatalf("%s: %v", key, err)
				}
				clienttest.Apply(shown, ev)
			}
		}
		follow("k1", "1")
		for i, n := range nodes[:2] { // n3 serves the watch in the end, whichever node did first
			n.Stop()
			key := fmt.Sprintf("after-%d", i)
			mustPut(t, open(t, nodes[2], "b"), key, "2", nil)
			follow(key, "2")
		}
		follow("k1", "1")
	})
}

// A node without a replica relays a watch, and keeps few of its values. The test is not parallel,
// because it measures the heap.
func TestForwardedWatchRetainsFewValues(t *testing.T) {
	liveHeap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const watches, values, size = 8, 100, 50_000
		replica := startNodes(cluster, 1)[0]
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{replica.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		for i := range values {
			mustPut(t, open(t, replica, "b"), fmt.Sprint(i), strings.Repeat("x", size), nil)
		}
		nodetest.Settle(5 * time.Second)
		before := liveHeap()
		for range watches {
			w := awaitWatch(t, open(t, out, "b"))
			defer w.Close()
			skipToSynced(t, w)
		}
		if grown, all := liveHeap()-before, watches*values*size; grown > all/2 {
			t.Errorf("the watches retain %d bytes; their snapshots have %d", grown, all)
		}
	})
}

// The first read after a partition must not fail with the error of the connection that it broke.
func TestForwardedReadAfterPartition(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		replica := startNodes(cluster, 1)[0]
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{replica.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		mustPut(t, open(t, replica, "b"), "k", "v", nil)
		remote := open(t, out, "b")
		awaitValue(t, remote, "k", "v")
		for seconds := 25; seconds < 32; seconds++ { // the partition heals in each phase of the backoff
			cluster.Net.Isolate(out.Name())
			nodetest.Settle(time.Duration(seconds) * time.Second)
			cluster.Net.Heal()
			nodetest.Await(t, "the replica is alive", func() bool { return listedMember(t, out, replica.Name()).Status == client.MemberAlive })
			if got := value(remote, "k"); got != "v" {
				t.Errorf("after a partition of %d s: %s", seconds, got)
				awaitValue(t, remote, "k", "v")
			}
		}
	})
}

// If no replica can be reached, the error explains how to provide one.
func TestForwardWithoutReplica(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startInMemory(cluster, node.Config{Name: "out", Keyspaces: []string{"a"}})
		_, err := open(t, n, "b").Put(t.Context(), "k", nil, nil)
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "add it to Config.Keyspaces") {
			t.Errorf("got %v", err)
		}
		if _, err := open(t, n, "b").Get(t.Context(), "k", nil); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	})
}

func TestSystemKeyspacesAreReadOnly(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		nodetest.Await(t, "the directory is everywhere", func() bool {
			return strings.Contains(value(open(t, nodes[0], "_members"), "n2"), `"keyspaces":["*"]`)
		})
		mustPut(t, open(t, nodes[0], "ks"), "k", "v", nil)
		nodetest.Await(t, "the keyspace registry is everywhere", func() bool {
			return strings.HasPrefix(value(open(t, nodes[1], "_keyspaces"), "ks"), "{")
		})
		if _, err := open(t, nodes[0], "_members").Put(t.Context(), "n1", nil, nil); !errors.Is(err, client.ErrDenied) {
			t.Errorf("put: %v", err)
		}
		if _, err := open(t, nodes[0], "_keyspaces").Delete(t.Context(), "ks", nil); !errors.Is(err, client.ErrDenied) {
			t.Errorf("delete: %v", err)
		}
	})
}

// If a keyspace does not exist or was removed, a forwarded Put creates it at a node
// that is configured to replicate it.
func TestForwardedPutCreatesKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		holder := startInMemory(cluster, node.Config{Name: "holder", Keyspaces: []string{"b"}})
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{holder.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		remote := open(t, out, "b")
		for range 2 {
			nodetest.Await(t, "put at the member", func() bool {
				_, err := remote.Put(t.Context(), "k", []byte("1"), nil)
				return err == nil
			})
			if v := value(open(t, holder, "b"), "k"); v != "1" {
				t.Errorf("at the member: %s", v)
			}
			mustRemove(t, holder.Node, "b")
		}
	})
}

// A joining node forwards its reads but executes its writes locally. It must read its
// own writes even before they reach the replica that answers the reads.
func TestJoiningReadsWhatItWrote(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		for i := range 2000 {
			mustPut(t, open(t, a, "ks"), fmt.Sprint("old/", i), "v", nil)
		}
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"other"}})
		ks := open(t, b, "ks")
		nodetest.Await(t, "read at the member", func() bool { return value(ks, "old/1") == "v" })
		cluster.Net.SetDelay(testnet.Route{}, 30*time.Millisecond)
		mustJoin(t, b, "ks")
		for i := range 8 { // the first iterations run during the initial sync
			key := fmt.Sprint("new/", i)
			mustPut(t, ks, key, "v", nil)
			if got := value(ks, key); got != "v" {
				t.Fatalf("after the put of %s: %s", key, got)
			}
			mustDelete(t, ks, key)
			if got := value(ks, key); got == "v" {
				t.Fatalf("%s is there after its deletion", key)
			}
		}
	})
}
