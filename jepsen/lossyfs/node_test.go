//go:build linux && integration

package lossyfs_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/lossyfs"
)

var (
	roundsFlag = flag.Int("rounds", 4, "number of power losses in TestNodeLosesPower")
	nodesFlag  = flag.Int("nodes", 1, "number of nodes in TestNodeLosesPower, which all lose power at once")
)

// Real nodes repeatedly lose power, all at once, while clients write. No durable or
// strong write may be lost. Some asynchronous writes must be lost, which shows that the
// test can detect a loss.
func TestNodeLosesPower(t *testing.T) {
	if err := lossyfs.Probe(); err != nil {
		t.Skip("SKIPPED:", err)
	}
	ctx, dir := t.Context(), t.TempDir()
	program, err := lossyfs.Build(ctx, dir)
	if err != nil {
		t.Fatal(err)
	}
	binary, err := agents.Binary(ctx, dir)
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
			if err := n.Disk.SetFaults(lossyfs.Faults{SyncDelay: 10 * time.Millisecond}); err != nil { // makes the power loss likely to interrupt an fsync
				t.Fatal(err)
			}
		}
		w.write(t, round, func() error {
			if err := w.putUnsynced(t, fmt.Sprintf("%d/last", round)); err != nil {
				return err
			}
			return cutPower(t, c.Nodes, round)
		})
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
			t.Logf("round %d: %s: lost %d of %d async keys, and none of %d durable and %d strong keys", round, n.Name,
				len(missing["async"]), len(w.acked["async"]), len(w.acked["durable"]), len(w.acked["strong"]))
			lostAsync += len(missing["async"])
		}
		w.acked["async"] = nil
	}
	if lostAsync == 0 {
		t.Error("no async write was lost, so the power loss had no effect")
	}
}

// cutPower pauses the nodes, discards their unsynced data, and only then kills them. A process cannot
// exit before its fsync ends, so killing it first would usually store all acknowledged writes.
func cutPower(t *testing.T, nodes []*lab.Node, round int) error {
	for _, n := range nodes {
		if err := n.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
	}
	for i, n := range nodes {
		loss := lossyfs.Loss{Seed: uint64(round*len(nodes) + i)}
		if round%2 == 1 {
			loss.Torn = 512
		}
		lost, err := n.Disk.PowerLoss(loss)
		if err != nil {
			return err
		}
		t.Logf("round %d: %s: %+v", round, n.Name, lost)
	}
	return lab.Kill(nodes...)
}

// writers writes in each of the writeModes, to a keyspace named after the mode, and
// records the acknowledged keys.
type writers struct {
	c     *lab.Cluster
	mu    sync.Mutex // protects acked
	acked map[string][]string
}

var writeModes = map[string]*client.PutOptions{"durable": {Durable: true}, "strong": nil, "async": nil}

// write runs writers until each has had 30 writes acknowledged, and then calls kill
// while they are still writing.
func (w *writers) write(t *testing.T, round int, kill func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg, enough sync.WaitGroup
	for mode, o := range writeModes {
		for writer := range max(4, len(w.c.Nodes)) {
			at, err := w.c.Nodes[writer%len(w.c.Nodes)].Client(ctx)
			if err != nil {
				t.Fatal(err)
			}
			ks, err := at.Keyspace(ctx, mode)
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
						return // the node was killed, so the outcome is unknown
					}
					w.mu.Lock()
					w.acked[mode] = append(w.acked[mode], key)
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

// putUnsynced slows the disks down, and makes an asynchronous write that no disk has yet when it returns.
func (w *writers) putUnsynced(t *testing.T, key string) error {
	at, err := w.c.Nodes[0].Client(t.Context())
	if err != nil {
		return err
	}
	for _, n := range w.c.Nodes {
		if err := n.Disk.SetFaults(lossyfs.Faults{SyncDelay: 300 * time.Millisecond}); err != nil {
			return err
		}
	}
	if _, err := client.NewKeyspace(at, "async").Put(t.Context(), key, []byte(key), nil); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked["async"] = append(w.acked["async"], key)
	return nil
}

// catchUp waits until every node serves the strong keyspace and has received its peers'
// eventual writes.
func (w *writers) catchUp(t *testing.T) {
	t.Helper()
	err := w.c.AwaitServing(t.Context(), "strong", time.Minute)
	for _, mode := range []string{"durable", "async"} {
		err = errors.Join(err, w.c.CatchUp(t.Context(), mode, w.c.Nodes, w.c.Nodes, time.Minute))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// missing returns, by write mode, the acknowledged keys that n does not have.
func (w *writers) missing(t *testing.T, n *lab.Node) map[string][]string {
	t.Helper()
	at, err := n.Client(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string][]string{}
	for mode := range writeModes {
		ks, err := at.Keyspace(t.Context(), mode)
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
		for _, key := range w.acked[mode] {
			if !there[key] {
				missing[mode] = append(missing[mode], key)
			}
		}
	}
	return missing
}
