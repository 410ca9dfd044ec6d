package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/clustertest"
)

const targetCount = 30

// A replica is a running agent.
type replica struct {
	node   *node.Node
	owned  atomic.Pointer[[]Target]
	routes atomic.Int32 // how many it has installed
	exited <-chan error
}

func start(t *testing.T, c *clustertest.Cluster, cfg node.Config) *replica {
	r, started := new(replica), make(chan *node.Node, 1)
	r.owned.Store(new([]Target))
	a := agent{
		monitor: func(targets []Target) { r.owned.Store(&targets) },
		route:   func(addrs map[string]string) { r.routes.Store(int32(len(addrs))) },
	}
	r.exited = c.StartReplica(cfg, func(ctx context.Context, cfg node.Config) error {
		return node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
			started <- n
			return a.run(ctx, n)
		})
	})
	select {
	case r.node = <-started:
	case err := <-r.exited:
		t.Fatalf("start %s: %v", cfg.Name, err)
	}
	return r
}

// awaitHealthy waits until the replicas monitor each target exactly once, have a route to each
// other, and one of them has reported that. It returns the index of that leader.
func awaitHealthy(t *testing.T, replicas ...*replica) int {
	t.Helper()
	reports, err := replicas[0].node.Strong(t.Context(), "reports")
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
		var monitored []string
		for _, r := range replicas {
			for _, target := range *r.owned.Load() {
				monitored = append(monitored, target.Addr)
			}
		}
		slices.Sort(monitored)
		divided := len(monitored) == targetCount && len(slices.Compact(monitored)) == targetCount

		report, err := reports.Get(t.Context(), "latest", nil)
		name, counts, _ := strings.Cut(string(report.Value), ": ")
		leader := slices.IndexFunc(replicas, func(r *replica) bool { return r.node.Name() == name })
		unrouted := slices.ContainsFunc(replicas, func(r *replica) bool { return int(r.routes.Load()) != len(replicas) })
		reported := leader >= 0 && counts == fmt.Sprintf("%d targets, %d agents", targetCount, len(replicas))
		if divided && reported && !unrouted {
			return leader
		}
		if time.Now().After(deadline) {
			t.Fatalf("the replicas monitor %v, and the report is %q (%v)", monitored, report.Value, err)
		}
	}
}

func TestFailover(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		names := []string{"a", "b", "c"}
		cfg := config(c.NewAuthority(), clustertest.Replicas)
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
		var all []*replica
		for _, cfg.Name = range names {
			all = append(all, start(t, c, cfg))
		}
		if err := all[0].node.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		ks, err := all[0].node.Keyspace(t.Context(), "targets")
		if err != nil {
			t.Fatal(err)
		}
		for i := range targetCount {
			addr := fmt.Sprintf("web-%d:80", i)
			if _, err := client.NewTyped[Target](ks, client.JSONCodec{}).Put(t.Context(), addr, Target{addr}, nil); err != nil {
				t.Fatal(err)
			}
		}
		without := func(i int) []*replica { return slices.Delete(slices.Clone(all), i, i+1) }
		leader := awaitHealthy(t, all...)

		t.Log("the leader is cut off")
		c.Partition([]string{names[leader]})
		awaitHealthy(t, without(leader)...)
		if owned, routes := len(*all[leader].owned.Load()), all[leader].routes.Load(); owned != 0 || routes != 3 {
			t.Errorf("it monitors %d targets and has %d routes, want 0 and 3", owned, routes)
		}

		t.Log("the partition heals")
		c.Heal()
		leader = awaitHealthy(t, all...)

		t.Log("the leader is paused")
		c.Pause(names[leader])
		awaitHealthy(t, without(leader)...)
		c.Resume(names[leader])
		awaitHealthy(t, all...)

		t.Log("two of three replicas crash, and restart")
		c.Crash("a", "b")
		for i, name := range names[:2] {
			cfg.Name = name
			all[i] = start(t, c, cfg)
		}
		leader = awaitHealthy(t, all...)

		t.Log("the leader receives SIGTERM")
		c.Terminate(names[leader])
		if err := <-all[leader].exited; err != nil {
			t.Error(err)
		}
		awaitHealthy(t, without(leader)...)
	})
}
