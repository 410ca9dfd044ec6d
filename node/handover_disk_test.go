package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// runWithDisks calls test with three ready replicas that have a disk and HandOver.
func runWithDisks(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, pods []pod)) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		d.disks = true
		test(t, c, d.runReady(t, "a", "b", "c"))
	})
}

func TestLeavingServersWithDisksOutwaitAStall(t *testing.T) {
	runWithDisks(t, func(t *testing.T, c *nodetest.Cluster, pods []pod) {
		c.Net.Isolate("a")
		pods[1].terminate()
		pods[2].terminate()
		time.Sleep(11 * time.Second)
		c.Net.Heal()
		if err := errors.Join(pods[1].wait(), pods[2].wait()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if _, err := openStrong(t, pods[0].Node, "jobs").Put(ctx, "k", []byte("after"), nil); err != nil {
			t.Errorf("the last replica does not work: %v", err)
		}
	})
}

func TestFailedLeaveReportsLostQuorum(t *testing.T) {
	runWithDisks(t, func(t *testing.T, c *nodetest.Cluster, pods []pod) {
		c.Net.Isolate("a")
		began := time.Now()
		pods[1].terminate()
		pods[2].terminate()
		err := errors.Join(pods[1].wait(), pods[2].wait())
		if !errors.Is(err, node.ErrHandover) || !strings.Contains(err.Error(), "jobs without a quorum") {
			t.Errorf("got %v, want ErrHandover for the quorum of jobs", err)
		}
		if took := time.Since(began); took > 25*time.Second {
			t.Errorf("stopped after %v", took)
		}
	})
}

func TestFailedLeaveReportsUnconfirmedWrites(t *testing.T) {
	runWithDisks(t, func(t *testing.T, c *nodetest.Cluster, pods []pod) {
		data := openAt(t, pods[2].Node, "data")
		nodetest.Settle(time.Second)
		c.Net.Isolate("c")
		mustPut(t, data, "k", "v", nil)
		pods[2].terminate()
		if err := pods[2].wait(); !errors.Is(err, node.ErrHandover) || !strings.Contains(err.Error(), "keyspace data") {
			t.Errorf("got %v, want ErrHandover for the keyspace data", err)
		}
	})
}

func TestWholeClusterWithDisksStopsWithoutError(t *testing.T) {
	runWithDisks(t, func(t *testing.T, _ *nodetest.Cluster, pods []pod) {
		mustPut(t, openAt(t, pods[0].Node, "data"), "k", "v", nil)
		began := time.Now()
		for _, p := range pods {
			p.terminate()
		}
		if err := errors.Join(pods[0].wait(), pods[1].wait(), pods[2].wait()); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > node.DefaultShutdownTimeout {
			t.Errorf("stopped after %v", took)
		}
	})
}

// Version 0.5 documents that LeaveOnStop alone takes at most 8 s, and only logs a failure.
func TestFailedLeaveWithoutHandOverIsNoError(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		d.configure = func(cfg *node.Config) {
			cfg.Durability, cfg.DataDir, cfg.LeaveOnStop = node.DurabilityAsync, t.TempDir(), true
		}
		pods := d.runReady(t, "a", "b", "c")
		c.Net.Isolate("c")
		began := time.Now()
		pods[2].terminate()
		if err := pods[2].wait(); err != nil || time.Since(began) > node.DefaultShutdownTimeout {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}
