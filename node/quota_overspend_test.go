package node_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// wantNoOverspending checks that m, after ample time to inherit, refuses to subtract from the
// counter of createBounded. The caller has already subtracted all of that node's quota.
func wantNoOverspending(t *testing.T, m *nodetest.Machine) {
	t.Helper()
	nodetest.Settle(time.Minute)
	if _, err := client.BoundedOf(open(t, m, "k"), "b").Add(t.Context(), -1); !errors.Is(err, client.ErrRights) {
		t.Errorf("subtraction of quota that was already spent: got %v, want ErrRights", err)
	}
}

// A standby with a copy of the disk takes over the address of a node that is only cut off.
func TestQuotaAfterFailoverOfAddress(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 2})
		standby := c.Net.Host("standby")
		cfg := node.Config{Name: "vm", Join: []string{"a1:7950"}}
		m := c.Start(cfg)
		nodes = append(nodes, m)
		nodetest.AwaitReady(t, nodes...)
		createBounded(t, nodes)
		c.Net.Isolate(m.Name())
		nodetest.Settle(30 * time.Second)
		cfg.Advertise = m.Node.MeshAddr() // as behind NAT, where clones have the same address and only dial out
		clone := c.NewMachineOn(standby, cfg)
		clone.Disk.RollBack(m.Disk.Snapshot())
		clone.Start()
		subtract(t, m, 10)
		wantNoOverspending(t, clone)
	})
}

func TestQuotaAfterRestoreOfRunningNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 3})
		m := nodes[2]
		createBounded(t, nodes)
		c.Net.Isolate(m.Name())
		nodetest.Settle(time.Minute)
		backup := m.Disk.Snapshot()
		subtract(t, m, 10)
		m.Stop()
		m.Disk.RollBack(backup)
		c.Net.Heal()
		m.Start()
		wantNoOverspending(t, m)
	})
}

// The snapshot predates the replica that knows the subtraction.
func TestQuotaAfterRestoreOfFirstNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 1})
		m := nodes[0]
		createBounded(t, nodes)
		nodetest.Settle(time.Second)
		backup := m.Disk.Snapshot()
		peer := c.Start(node.Config{Name: "peer", Join: []string{m.JoinAddr(false)}})
		nodetest.AwaitReady(t, m, peer)
		subtract(t, m, 10)
		nodetest.AwaitConverged(t, "k", m, peer)
		m.Crash()
		m.Disk.RollBack(backup)
		c.Net.Isolate(m.Name())
		m.Start()
		wantNoOverspending(t, m)
	})
}

// A node with seeds waits for its cluster, which has the claim of a later run.
func TestQuotaAfterRestoreOfStoppedFirstNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "m"})
		createBounded(t, c.Machines())
		m.Stop()
		backup := m.Disk.Snapshot()
		m.Start()
		peer := c.Start(node.Config{Name: "peer", Join: []string{"m:7950"}})
		nodetest.AwaitReady(t, m, peer)
		subtract(t, m, 10)
		nodetest.AwaitConverged(t, "k", m, peer)
		m.Crash()
		m.Disk.RollBack(backup)
		m.Config.Join = []string{"peer:7950"}
		c.Net.Isolate(m.Name())
		m.Start()
		wantNoOverspending(t, m)
		c.Net.Heal()
		wantNoOverspending(t, m)
	})
}

// Damage destroys the record of a subtraction.
func TestQuotaAfterSalvage(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const amount = 0x1234567890
		m := c.Start(node.Config{Name: "m"})
		must(client.BoundedOf(open(t, m, "k"), "b").Create(t.Context(), 0, amount+1))
		m.Restart()
		subtract(t, m, amount)
		putTen(t, m, "k")
		stopAndDamage(t, m, "k/k9")
		path, spent := filepath.Join(m.Disk.Dir, "meshkv.db"), binary.AppendUvarint(nil, amount)
		if err := os.WriteFile(path, bytes.ReplaceAll(must(os.ReadFile(path)), spent, make([]byte, len(spent))), 0o600); err != nil {
			t.Fatal(err)
		}
		must(node.Salvage(t.Context(), m.Disk.Dir))
		m.Start()
		wantQuota(t, "after the salvage", m, 0)
	})
}

// A stop is not clean if the last commit fails, because the disk may then lack a subtraction.
func TestQuotaAfterFailedLastCommit(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		var failing atomic.Bool
		m := c.Start(node.Config{Name: "m", Fsync: func(*os.File) error {
			if failing.CompareAndSwap(true, false) {
				time.Sleep(time.Second) // until the node is stopping
				return syscall.EIO
			}
			return nil
		}})
		createBounded(t, []*nodetest.Machine{m})
		nodetest.Settle(time.Second)
		failing.Store(true)
		subtract(t, m, 4)
		_ = m.Node.Stop(t.Context()) // may report the failure
		m.Start()
		wantQuota(t, "after the restart", m, 0)
	})
}

// The cluster forgets an incarnation during a long outage, and rejects its subtraction.
func TestQuotaOfRetiredIncarnation(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		first := c.Start(retireQuickly(node.Config{Name: "first"}))
		second := c.Start(retireQuickly(node.Config{Name: "second", Join: []string{"first:7950"}}))
		m := c.Start(node.Config{Name: "m", Join: []string{"first:7950"}})
		nodetest.AwaitReady(t, first, second, m)
		counter := client.BoundedOf(open(t, first, "k"), "b")
		must(counter.Create(t.Context(), 0, 10))
		must(counter.Transfer(t.Context(), m.Name(), 10))
		nodetest.AwaitConverged(t, "k", first, second, m)
		c.Net.Isolate(m.Name())
		nodetest.Settle(time.Minute)
		subtract(t, m, 10)
		m.Stop()
		forceLeave(t, first, m.Name())
		for range 3 {
			for _, n := range []*nodetest.Machine{first, second} {
				mustPut(t, open(t, n, "k"), "key", "v", nil)
				nodetest.Settle(time.Second)
				n.Restart()
				nodetest.AwaitReady(t, first, second)
			}
		}
		nodetest.Settle(time.Minute)
		c.Net.Heal()
		m.Start()
		wantNoOverspending(t, m)
		if keyspaceStatus(t, m, "k").Rejected == 0 {
			t.Error("the cluster has not rejected the subtraction")
		}
	})
}

func TestQuotaAfterForcedLeaveOfKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		nodes := c.Form(nodetest.Shape{Agents: 3})
		m := nodes[2]
		createBounded(t, nodes)
		c.Net.Isolate(m.Name())
		nodetest.Settle(time.Minute)
		subtract(t, m, 10)
		if err := m.Node.LeaveKeyspace(t.Context(), "k", true); err != nil {
			t.Fatal(err)
		}
		forceLeave(t, nodes[0], m.Name())
		c.Net.Heal()
		nodetest.Settle(2 * time.Minute)
		if err := m.Node.JoinKeyspace(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
		wantNoOverspending(t, m)
	})
}
