package containernet

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A fillableDisk is an agent that rejects puts while full is set.
type fillableDisk struct {
	client.Cluster
	full atomic.Bool
}

func (d *fillableDisk) Keyspace(ctx context.Context, name string) (client.Keyspace, error) {
	ks, err := d.Cluster.Keyspace(ctx, name)
	return fillableKeyspace{ks, d}, err
}

type fillableKeyspace struct {
	client.Keyspace
	disk *fillableDisk
}

func (k fillableKeyspace) Put(ctx context.Context, key string, value []byte, o *client.PutOptions) (client.Version, error) {
	if k.disk.full.Load() {
		return client.Version{}, fmt.Errorf("%w: only %d MiB left", client.ErrFull, 100-time.Now().Second())
	}
	return k.Keyspace.Put(ctx, key, value, o)
}

func (h *testHost) useFillableDisk() *fillableDisk {
	disk := &fillableDisk{Cluster: h.options.Cluster}
	hold := h.options.Hold
	h.options.Cluster = disk
	h.options.Hold = func(ctx context.Context, e client.HoldEntry) (client.Hold, error) {
		if disk.full.Load() {
			return nil, client.ErrFull
		}
		return hold(ctx, e)
	}
	return disk
}

type warningCounter struct{ atomic.Int64 }

func (c *warningCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

func TestDaemonOutlastsFullDisk(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		disk := b.useFillableDisk()
		var warnings warningCounter
		b.options.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		disk.full.Store(true)
		must(t, a.create("shop"))
		nodetest.Settle(time.Minute)
		if wait.Closed(b.done) {
			t.Fatalf("the daemon has stopped: %v", b.err)
		}
		if n := warnings.Load(); n != 1 {
			t.Errorf("got %d warnings, want 1", n)
		}
		expectProblems := func(want int) {
			t.Helper()
			if r, err := Examine(t.Context(), ExamineOptions{Cluster: a.Node}); err != nil || len(r.Problems) != want {
				t.Errorf("got the problems %+v (%v), want %d", r.Problems, err, want)
			}
		}
		expectProblems(1)
		disk.full.Store(false)
		awaitNetworks(t, hosts, "shop")
		expectProblems(0)
	})
}

func TestStoppedDaemonIsReportedEverywhere(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		expect := func(when, cause string) {
			t.Helper()
			r, err := Examine(t.Context(), ExamineOptions{Cluster: a.Node})
			must(t, err)
			if found := len(r.Problems) == 1 && strings.Contains(r.Problems[0].Cause, cause); cause == "" && len(r.Problems) > 0 || cause != "" && !found {
				t.Errorf("%s: got the problems %+v, want %q", when, r.Problems, cause)
			}
		}
		expect("while both run", "")
		b.Stop()
		b.Start()
		nodetest.AwaitReady(t, a.Machine, b.Machine)
		expect("after a restart of the agent", "")
		b.kill()
		nodetest.Settle(5 * time.Second)
		expect("without the daemon", "'meshkv net run' on a1 is stopped")
		b.run()
		expect("as the daemon starts", "")
	})
}

func TestRenamedHostIsReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		hosts[1].join()
		state, err := LoadState(hosts[1].options.Dir)
		must(t, err)
		r, err := Examine(t.Context(), ExamineOptions{Cluster: hosts[0].Node, Local: &state, OwnAgent: true})
		if err != nil || len(r.Problems) != 1 || !strings.Contains(r.Problems[0].Fix, "'meshkv force-leave a1'") {
			t.Errorf("got the problems %+v (%v), want one with the steps after a rename", r.Problems, err)
		}
		state.Evicted = "test" // which ends the examination before the probes
		r, err = Examine(t.Context(), ExamineOptions{Cluster: hosts[0].Node, Local: &state})
		if err != nil || len(r.Problems) != 1 || r.Problems[0].Fix != evictedAction {
			t.Errorf("through the agent of another host, got the problems %+v (%v), want no rename", r.Problems, err)
		}
	})
}

func TestRunningDaemonIsNotReported(t *testing.T) {
	expectRunning := func(t *testing.T, observer *testHost, when string) {
		t.Helper()
		r, err := Examine(t.Context(), ExamineOptions{Cluster: observer.Node})
		if err != nil || len(r.Problems) > 0 {
			t.Errorf("%s: %s got the problems %+v (%v)", when, observer.Name(), r.Problems, err)
		}
	}
	t.Run("agent without a replica", func(t *testing.T) {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) {
				if !cfg.Server {
					cfg.Keyspaces = []string{"other"}
				}
			}})
			hosts[0].join()
			hosts[1].join()
			awaitAgreement(t, hosts...)
			expectRunning(t, hosts[0], "while both run")
		})
	})
	t.Run("partition", func(t *testing.T) {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
			for _, h := range hosts {
				h.join()
			}
			awaitAgreement(t, hosts...)
			for _, observer := range hosts[1:] {
				c.Net.Isolate(hosts[2].Name())
				for i := range 120 {
					if i == 60 {
						c.Net.Heal()
					}
					expectRunning(t, observer, fmt.Sprint("step ", i))
					nodetest.Settle(500 * time.Millisecond)
				}
			}
		})
	})
}
