//go:build linux && integration

package servers

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// Thousands of clients watch a strong keyspace while a server is killed and restarted.
// Most watch their own prefix, and some the whole keyspace. Each must receive all its
// events once and in order, failing over to another node if necessary. Servers keep no
// queue per watcher, so their memory must stay bounded. MESH_LONG=1 uses 10,000
// watchers and more events, and kills every server.
func TestThousandsOfWatchers(t *testing.T) {
	prefixes, all, rounds, kills := 1990, 10, 2, 1
	if tier.Long() {
		prefixes, all, rounds, kills = 9980, 20, 5, 3
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := newCluster(t, 3, true)
	startWithKeyspace(t, ctx, c, 3)
	path := filepath.Join(t.TempDir(), "history.jsonl")
	h, err := history.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	s := &workload.Site{Nodes: workload.NodesOf(c.Nodes), History: h, Keyspace: keyspace, Seed: tier.Seed(t)}
	before, started := residentBytes(t, c), time.Now()

	var following sync.WaitGroup
	defer following.Wait()
	follow, stop := context.WithCancel(ctx)
	defer stop()
	for i := range prefixes + all {
		w := &workload.Watcher{Site: s, ID: 1000 + i, Last: "p/end"}
		if i < prefixes {
			w.Prefix = fmt.Sprintf("p/%05d/", i)
			w.Last = w.Prefix + "end"
		}
		following.Go(func() { w.Follow(follow) })
	}
	// write puts key under this writer's share of the prefixes, 30 prefixes per
	// transaction, and retries until each transaction is acknowledged.
	write := func(writer, round int, key string) {
		const batchSize = 30
		for first := writer * batchSize; first < prefixes; first += len(c.Nodes) * batchSize {
			for attempt := 0; ctx.Err() == nil; attempt++ {
				w, value := check.Changes{}, fmt.Sprintf("%d.%d.%d", round, first, attempt)
				for i := first; i < min(first+batchSize, prefixes); i++ {
					k := fmt.Sprintf("p/%05d/%s", i, key)
					if w[k] = value; i%2 == 1 { // odd prefixes get two keys in one revision
						w[k+"+"] = value
					}
				}
				bounded, cancel := context.WithTimeout(ctx, time.Minute)
				outcome := s.Write(bounded, writer, c.Nodes[writer], w)
				cancel()
				if outcome == history.OK || outcome == history.Unknown && round == rounds { // do not repeat the final write, which may already have ended a watch
					break
				}
				time.Sleep(20 * time.Millisecond) // the writer's server is down
			}
		}
	}
	var writing sync.WaitGroup
	for i := range c.Nodes {
		writing.Go(func() {
			for round := range rounds {
				write(i, round, strconv.Itoa(round%3))
			}
		})
	}
	for _, n := range c.Nodes[:kills] {
		awaitEvents(t, ctx, h, prefixes)
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
		if _, _, err := c.AwaitLeader(ctx, keyspace, servingTimeout, n); err != nil {
			t.Fatal(err)
		}
		if err := c.Start(n); err != nil {
			t.Fatal(err)
		}
		if err := c.AwaitServing(ctx, keyspace, servingTimeout); err != nil {
			t.Fatal(err)
		}
	}
	writing.Wait()
	for i := range c.Nodes {
		writing.Go(func() { write(i, rounds, "end") })
	}
	writing.Wait()
	if s.Write(ctx, 0, c.Nodes[0], check.Changes{"p/end": "end"}) != history.OK {
		t.Fatal("the final write failed")
	}
	following.Wait() // each watcher returns after its last key, or when ctx is done
	after := residentBytes(t, c)
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	ops, err := history.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	v := check.Watches(ops)
	for i, a := range v.Anomalies {
		if i == 20 {
			break
		}
		t.Error(a)
	}
	if v.Answer() != check.Pass || ctx.Err() != nil {
		t.Errorf("%s: %d anomalies, %v, %v", v.Answer(), len(v.Anomalies), v.Undecided, ctx.Err())
	}
	t.Logf("%v, after %v", v.Notes, time.Since(started).Round(time.Millisecond))
	// Each watch costs a few goroutines and buffers, and all may end up on one server.
	// In measurements, 2,000 watches took at most 19 MiB.
	bound := 32<<20 + (prefixes+all)*16<<10
	for i, n := range c.Nodes {
		t.Logf("%s: %d MiB resident before, %d MiB with the watchers", n.Name, before[i]>>20, after[i]>>20)
		if after[i] > before[i]+bound {
			t.Errorf("%s grew from %d to %d MiB, want at most %d MiB of growth", n.Name, before[i]>>20, after[i]>>20, bound>>20)
		}
	}
}

// awaitEvents waits until the watchers have received n events in total, which shows
// that they are being served.
func awaitEvents(t *testing.T, ctx context.Context, h *history.Recorder, n int) {
	t.Helper()
	for tick := time.NewTicker(10 * time.Millisecond); h.Counts()[check.Shown][history.OK] < n; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out after %d events", h.Counts()[check.Shown][history.OK])
		}
	}
}

// residentBytes returns the resident set size of each server.
func residentBytes(t *testing.T, c *lab.Cluster) (all []int) {
	t.Helper()
	for _, n := range c.Nodes {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.Pid()))
		if err != nil {
			t.Fatal(err)
		}
		pages, err := strconv.Atoi(strings.Fields(string(text))[1])
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, pages*os.Getpagesize())
	}
	return all
}
