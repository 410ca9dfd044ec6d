package containernet

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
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
		return client.Version{}, client.ErrFull
	}
	return k.Keyspace.Put(ctx, key, value, o)
}

func (h *testHost) useFillableDisk() *fillableDisk {
	disk := &fillableDisk{Cluster: h.options.Cluster}
	h.options.Cluster = disk
	return disk
}

func TestDaemonOutlastsFullDisk(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		disk := b.useFillableDisk()
		a.join()
		b.join()
		awaitAgreement(t, a, b)
		disk.full.Store(true)
		must(t, a.create("shop"))
		if nodetest.Settle(time.Minute); wait.Closed(b.done) {
			t.Fatalf("the daemon has stopped: %v", b.err)
		}
		disk.full.Store(false)
		awaitNetworks(t, hosts, "shop")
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
		r, err := Examine(t.Context(), ExamineOptions{Cluster: hosts[0].Node, Local: &state})
		if err != nil || len(r.Problems) != 1 || !strings.Contains(r.Problems[0].Fix, "'meshkv force-leave a1'") {
			t.Errorf("got the problems %+v (%v), want one with the steps after a rename", r.Problems, err)
		}
	})
}
