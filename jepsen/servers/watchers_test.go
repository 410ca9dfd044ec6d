//go:build linux && integration

package servers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/tier"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// Thousands watch a strong keyspace, most of them a prefix of their own and some all of it, while a server is killed and comes back.
// Each is shown everything that concerns it, in order and once, and goes on at another node. Servers keep no queue for them: what they
// need is bounded. MESH_LONG=1 takes 10,000 watchers, more events and a kill of each server.
func TestThousandsOfWatchers(t *testing.T) {
	prefixes, all, rounds, kills := 1990, 10, 2, 1
	if tier.Long() {
		prefixes, all, rounds, kills = 9980, 20, 5, 3
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := newCluster(t, 3, true)
	begin(t, ctx, c, 3)
	path := filepath.Join(t.TempDir(), "history.jsonl")
	h, err := history.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	s := &workload.Site{Cluster: c, History: h, Keyspace: keyspace, Seed: rand.Uint64()}
	t.Logf("seed %d", s.Seed)
	before, started := residents(t, c), time.Now()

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
	// write puts keys in transactions, each of some prefixes of its own, until all are acknowledged.
	write := func(writer, round int, key string) {
		const together = 30
		for first := writer * together; first < prefixes; first += len(c.Nodes) * together {
			for attempt := 0; ctx.Err() == nil; attempt++ {
				w, value := check.Changes{}, fmt.Sprintf("%d.%d.%d", round, first, attempt)
				for i := first; i < min(first+together, prefixes); i++ {
					k := fmt.Sprintf("p/%05d/%s", i, key)
					if w[k] = value; i%2 == 1 { // some change two keys under one prefix
						w[k+"+"] = value
					}
				}
				bounded, cancel := context.WithTimeout(ctx, time.Minute)
				outcome := s.Write(bounded, writer, c.Nodes[writer], w)
				cancel()
				if outcome == history.OK || outcome == history.Unknown && round == rounds { // a watch may have ended with it
					break
				}
				time.Sleep(20 * time.Millisecond) // its server is away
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
		awaitShown(t, ctx, h, prefixes)
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
		if _, _, err := c.AwaitLeader(ctx, keyspace, servingAfter, n); err != nil {
			t.Fatal(err)
		}
		if err := c.Start(n); err != nil {
			t.Fatal(err)
		}
		if err := c.AwaitServing(ctx, keyspace, servingAfter); err != nil {
			t.Fatal(err)
		}
	}
	writing.Wait()
	for i := range c.Nodes {
		writing.Go(func() { write(i, rounds, "end") })
	}
	writing.Wait()
	if s.Write(ctx, 0, c.Nodes[0], check.Changes{"p/end": "end"}) != history.OK {
		t.Fatal("the last change is not written")
	}
	following.Wait() // each has come to its end, or ctx has
	after := residents(t, c)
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
	t.Logf("%v, by %v", v.Notes, time.Since(started).Round(time.Millisecond))
	// A watch is some goroutines and buffers; all may be at one server. 2,000 took 19 MiB at most.
	bound := 32<<20 + (prefixes+all)*16<<10
	for i, n := range c.Nodes {
		t.Logf("%s: %d MiB resident before, %d MiB with the watchers", n.Name, before[i]>>20, after[i]>>20)
		if after[i] > before[i]+bound {
			t.Errorf("%s grew from %d to %d MiB, the bound is %d more", n.Name, before[i]>>20, after[i]>>20, bound>>20)
		}
	}
}

// awaitShown waits until as many events were shown as there are watchers: they are being served.
func awaitShown(t *testing.T, ctx context.Context, h *history.Recorder, n int) {
	t.Helper()
	for tick := time.NewTicker(10 * time.Millisecond); h.Counts()[check.Shown][history.OK] < n; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("%d events were shown", h.Counts()[check.Shown][history.OK])
		}
	}
}

// residents are the resident bytes of the servers.
func residents(t *testing.T, c *lab.Cluster) (all []int) {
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
