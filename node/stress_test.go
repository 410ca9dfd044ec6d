package node_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

var (
	f9Steps = flag.Int("f9.steps", 5_000, "number of writes in TestF9ClientMapEqualsStore")
	f9Seed  = flag.Uint64("f9.seed", 0, "seed of TestF9ClientMapEqualsStore; 0 uses the test tier's seed")
)

// Eight nodes concurrently join a node that has thousands of keys and is accepting
// writes. All of them get every key, and none waits for a 30-second timer because
// another one is being served.
func TestF7ParallelJoins(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		keys, joiners := tier.Size(3_000, 20_000), 8
		first := startInMemory(cluster, node.Config{Name: "first"})
		ks := open(t, first, "net")
		for i := range keys {
			mustPut(t, ks, fmt.Sprintf("k%05d", i), "v", nil)
		}
		began := time.Now()
		all := make([]*nodetest.Machine, joiners)
		for i := range all { // takes no virtual time, so they join at the same instant
			all[i] = startInMemory(cluster, node.Config{Name: fmt.Sprint("join-", i), Join: []string{first.Node.MeshAddr()}})
		}
		for i := range 200 {
			mustPut(t, ks, fmt.Sprintf("during%d", i), "v", nil)
			time.Sleep(5 * nodetest.Latency)
		}
		for _, n := range all {
			nodetest.Await(t, n.Name()+" is ready", func() bool { return len(n.Node.NotReady()) == 0 })
		}
		nodetest.AwaitConverged(t, "net", append(all, first)...)
		if took := time.Since(began); took >= 30*time.Second {
			t.Errorf("joining took %v", took)
		}
		if d := digest(t, all[0], "net"); d.Entries != keys+200 {
			t.Errorf("%d entries, want %d", d.Entries, keys+200)
		}
		for _, n := range append(all, first) {
			for _, k := range statusOf(t, n).Keyspaces {
				if len(k.Divergences) > 0 {
					t.Errorf("%s: the initial sync was reported as a divergence: %+v", n.Name(), k.Divergences)
				}
			}
		}
	})
}

// A cutDialer dials for a client, and can break the connections that it made.
type cutDialer struct {
	host *testnet.Host

	mu    sync.Mutex // protects conns
	conns []net.Conn
}

func (d *cutDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := d.host.DialTCP(ctx, addr)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.conns = append(d.conns, c)
	}
	return c, err
}

// cut closes the connections made since the last cut, and returns their number.
func (d *cutDialer) cut() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	conns := d.conns
	d.conns = nil
	for _, c := range conns {
		c.Close()
	}
	return len(conns)
}

// A client builds a map from a watch on one node while writes go to another node. The
// map must end up equal to the store, despite a slow reader and broken connections.
// Deletes during a reconnect must not be lost, and keys of a similar prefix must not
// appear.
func TestF9ClientMapEqualsStore(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		seed := *f9Seed
		if seed == 0 {
			seed = tier.Seed(t)
		}
		t.Logf("reproduce with -f9.seed=%d -f9.steps=%d", seed, *f9Steps)
		rng := rand.New(rand.NewPCG(seed, 9))
		ctx := t.Context()

		writer := startInMemory(cluster, node.Config{Name: "writer"})
		served := startInMemory(cluster, node.Config{Name: "served", Join: []string{writer.Node.MeshAddr()}})
		nodetest.AwaitReady(t, writer, served)
		store := open(t, writer, "k")
		dialer := &cutDialer{host: cluster.Net.Host(nodetest.ClientHost)}
		c, err := client.Dial(ctx, served.Node.APIAddr(), &client.DialOptions{DialTo: dialer.dial, MaxBackoff: 20 * time.Millisecond, WatchBuffer: 4 << 10})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		remote := openAt(t, c, "k")
		w := mustWatch(t, remote, "net1/", nil)

		mirrored := make(map[string]string)
		read := func(limit int) { // applies up to limit pending events
			for range limit {
				short, cancel := context.WithTimeout(ctx, time.Millisecond)
				ev, err := w.Next(short)
				cancel()
				if err != nil {
					return
				}
				clienttest.Apply(mirrored, ev)
			}
		}
		cuts := 0
		for i := range *f9Steps {
			if (i+1)%(*f9Steps/2+1) == 0 { // restart halfway through, which invalidates the watch's cursor
				mustPut(t, store, "net1/once", "v", nil)
				nodetest.Await(t, "the reader saw it", func() bool { read(1000); return mirrored["net1/once"] != "" })
				served.Stop()
				mustDelete(t, store, "net1/once") // the watch never gets an event for this delete
				served.Start()
				nodetest.AwaitReady(t, writer, served)
			}
			key := fmt.Sprintf("net1/%d", rng.IntN(60))
			switch rng.IntN(8) {
			case 0:
				key = "net10/x" // not watched
				fallthrough
			case 1, 2, 3, 4, 5:
				_, err = store.Put(ctx, key, fmt.Appendf(nil, "v%d", i), nil)
			default:
				_, err = store.Delete(ctx, key, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(nodetest.Latency)
			switch rng.IntN(200) {
			case 0:
				cuts += dialer.cut()
			case 1, 2, 3: // the reader is idle in most steps
				read(rng.IntN(300))
			}
		}
		mustPut(t, store, "net1/end", "end", nil)
		want := make(map[string]string)
		for e, err := range store.List(ctx, "net1/", nil) {
			if err != nil {
				t.Fatal(err)
			}
			want[e.Key] = string(e.Value)
		}
		nodetest.Await(t, "the reader's map equals the store", func() bool {
			read(1000)
			return maps.Equal(mirrored, want)
		})
		if cuts == 0 && *f9Steps >= 5_000 {
			t.Error("no connection was cut")
		}
		t.Logf("%d cuts", cuts)
	})
}
