//go:build linux && integration

package lossyfs_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/lossyfs"
	"github.com/meshkv/meshkv/jepsen/process"
)

var (
	roundsFlag = flag.Int("rounds", 4, "how often TestNodeLosesPower takes the power away")
	nodesFlag  = flag.Int("nodes", 1, "how many nodes TestNodeLosesPower has, which all lose it at the same moment")
)

// Real nodes lose power again and again, all at once, while clients write. Of what they answered to be on a disk nothing is lost; of
// what they answered without, something is: or this test could not fail.
func TestNodeLosesPower(t *testing.T) {
	if err := lossyfs.Probe(); err != nil {
		t.Skip("SKIPPED:", err)
	}
	ctx, dir := t.Context(), t.TempDir()
	program, err := lossyfs.Build(ctx, dir)
	if err != nil {
		t.Fatal(err)
	}
	binary, err := process.Build(ctx, dir, "")
	if err != nil {
		t.Fatal(err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvpow", Nodes: *nodesFlag, Servers: *nodesFlag, Binary: binary, Dir: dir, Plain: true, Lossy: program})
	if c != nil {
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := c.StartAll(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.CreateStrong(ctx, "strong", *nodesFlag, time.Minute); err != nil {
		t.Fatal(err)
	}
	w := writers{c: c, acked: map[string][]string{}}
	lostAsync := 0
	for round := range *roundsFlag {
		for _, n := range c.Nodes {
			if err := n.Disk.SetFaults(lossyfs.Faults{SyncDelay: 10 * time.Millisecond}); err != nil { // the power fails in the midst of it
				t.Fatal(err)
			}
		}
		w.write(t, round, func() error { return lab.Kill(c.Nodes...) })
		for i, n := range c.Nodes {
			loss := lossyfs.Loss{Seed: uint64(round*len(c.Nodes) + i)}
			if round%2 == 1 {
				loss.Torn = 512
			}
			lost, err := n.Disk.PowerLoss(loss)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("round %d: %s: %+v", round, n.Name, lost)
		}
		for _, n := range c.Nodes {
			if err := errors.Join(n.Disk.SetFaults(lossyfs.Faults{}), c.Start(n)); err != nil {
				t.Fatal(err)
			}
		}
		w.catchUp(t)
		for _, n := range c.Nodes {
			missing := w.missing(t, n)
			if len(missing["durable"])+len(missing["strong"]) > 0 {
				t.Fatalf("round %d: %s: acknowledged writes are lost: %v", round, n.Name, missing)
			}
			t.Logf("round %d: %s: gone are %d of %d keys that were not synced, and none of %d and %d that were", round, n.Name,
				len(missing["async"]), len(w.acked["async"]), len(w.acked["durable"]), len(w.acked["strong"]))
			lostAsync += len(missing["async"])
		}
		w.acked["async"] = nil
	}
	if lostAsync == 0 {
		t.Error("nothing was lost of what was not synced")
	}
}

// writers write in three ways, each to a keyspace of that name.
type writers struct {
	c     *lab.Cluster
	mu    sync.Mutex // protects acked
	acked map[string][]string
}

var ways = map[string]*client.PutOptions{"durable": {Durable: true}, "strong": nil, "async": nil}

// write writes until each way has some hundred answers, and on while the nodes are killed.
func (w *writers) write(t *testing.T, round int, kill func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg, enough sync.WaitGroup
	for way, o := range ways {
		for writer := range max(4, len(w.c.Nodes)) {
			at, err := w.c.Nodes[writer%len(w.c.Nodes)].Client(ctx)
			if err != nil {
				t.Fatal(err)
			}
			ks, err := at.Keyspace(ctx, way)
			if err != nil {
				t.Fatal(err)
			}
			enough.Add(1)
			wg.Go(func() {
				done := 0
				reached := sync.OnceFunc(enough.Done)
				defer reached()
				for ctx.Err() == nil {
					key := fmt.Sprintf("%d/%d/%d", round, writer, done)
					if _, err := ks.Put(ctx, key, []byte(key), o); err != nil {
						return // the node is dead: nobody knows
					}
					w.mu.Lock()
					w.acked[way] = append(w.acked[way], key)
					w.mu.Unlock()
					if done++; done == 30 {
						reached()
					}
				}
			})
		}
	}
	enough.Wait()
	if err := kill(); err != nil {
		t.Fatal(err)
	}
	cancel()
	wg.Wait()
}

// catchUp waits until every node serves, and knows what the others know.
func (w *writers) catchUp(t *testing.T) {
	t.Helper()
	err := w.c.AwaitServing(t.Context(), "strong", time.Minute)
	for _, way := range []string{"durable", "async"} {
		err = errors.Join(err, w.c.CatchUp(t.Context(), way, w.c.Nodes, w.c.Nodes, time.Minute))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// missing are the keys that were acknowledged and are not at n.
func (w *writers) missing(t *testing.T, n *lab.Node) map[string][]string {
	t.Helper()
	at, err := n.Client(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string][]string{}
	for way := range ways {
		ks, err := at.Keyspace(t.Context(), way)
		if err != nil {
			t.Fatal(err)
		}
		there := map[string]bool{}
		for e, err := range ks.List(t.Context(), "", nil) {
			if err != nil {
				t.Fatal(err)
			}
			there[e.Key] = string(e.Value) == e.Key
		}
		for _, key := range w.acked[way] {
			if !there[key] {
				missing[way] = append(missing[way], key)
			}
		}
	}
	return missing
}
