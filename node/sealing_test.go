package node_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

func keyspaceStatus(t *testing.T, n *nodetest.Machine, name string) client.KeyspaceStatus {
	t.Helper()
	for _, ks := range statusOf(t, n).Keyspaces {
		if ks.Name == name {
			return ks
		}
	}
	return client.KeyspaceStatus{}
}

// retireQuickly makes a node retire incarnations at once instead of after 30 days.
func retireQuickly(cfg node.Config) node.Config {
	cfg.SealAfter, cfg.RetireAfter = 300*time.Millisecond, time.Millisecond
	return cfg
}

// Each restart of a node leaves a closed incarnation behind. All members seal these,
// and forget those that have no live values. A data directory that predates the horizon
// cannot resurrect its values, and its node reports them as rejected.
func TestF4IncarnationsAreForgotten(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		// Create a data directory with a write that is older than all others and was
		// never replicated.
		third := cluster.Start(node.Config{Name: "n3"})
		mustPut(t, open(t, third, "ks"), "lone", "v", nil)
		third.Stop()
		if err := os.Remove(filepath.Join(third.Disk.Dir, "members.known")); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		stale := third.Disk.Snapshot()
		third.Disk.Wipe()

		first := cluster.Start(retireQuickly(node.Config{Name: "n1"}))
		second := cluster.Start(retireQuickly(node.Config{Name: "n2", Join: []string{first.Node.MeshAddr()}}))
		// Incarnations of the same millisecond are ordered at random. Those of n3 must
		// be younger than n1 and n2, or the horizon passes the first one too early.
		time.Sleep(time.Millisecond)
		third.Config = retireQuickly(third.Config)
		third.Config.Join = []string{first.Node.MeshAddr()}
		for i := range 4 {
			if i > 0 {
				third.Stop()
			}
			third.Start()
			mustPut(t, open(t, third, "ks"), fmt.Sprintf("start%d", i%2), fmt.Sprint(i), nil)
			mustPut(t, open(t, third, "ks"), "bound", "v", &client.PutOptions{Ephemeral: true})
			nodetest.Await(t, "the write has replicated", func() bool { return value(open(t, first, "ks"), fmt.Sprintf("start%d", i%2)) == fmt.Sprint(i) })
		}
		nodes := []*nodetest.Machine{first, second, third}
		for _, n := range nodes {
			nodetest.Await(t, n.Name()+" has sealed the old incarnations", func() bool {
				ks := keyspaceStatus(t, n, "ks")
				return ks.ClockClosed == 3 && ks.ClockSealed == 3
			})
		}
		// The horizon cannot pass a live incarnation, so the other nodes must restart
		// too.
		first.Restart()
		second.Restart()
		for _, n := range nodes {
			// Two incarnations of n3 remain: the third, which still has a live value,
			// and the current one.
			nodetest.Await(t, n.Name()+" has forgotten the old incarnations", func() bool {
				ks := keyspaceStatus(t, n, "ks")
				return ks.ClockEntries <= 3 && ks.ClockClosed == 1 && ks.ClockSealed == 1 // the horizon counts as a clock entry
			})
			nodetest.Await(t, n.Name()+" has forgotten the old incarnations in _members", func() bool {
				ks := keyspaceStatus(t, n, "_members")
				return ks.ClockEntries == 4 && ks.ClockClosed == 0
			})
		}
		nodetest.AwaitConverged(t, "ks", nodes...)

		third.Stop()
		third.Disk.RollBack(stale)
		third.Start()
		nodetest.Await(t, "n3 has the writes that it missed", func() bool { return value(open(t, third, "ks"), "start1") == "3" })
		nodetest.AwaitConverged(t, "ks", nodes...)
		for _, n := range nodes {
			if _, err := open(t, n, "ks").Get(t.Context(), "lone", nil); err == nil {
				t.Errorf("%s: a value below the horizon is back", n.Name())
			}
		}
		st := statusOf(t, third)
		if got := st.Drops["rejected_cell"]; got == 0 {
			t.Error("the node counts no rejected cell")
		}
		if got := keyspaceStatus(t, third, "ks").Rejected; got != 1 {
			t.Errorf("keyspace: got %d rejected cells, want 1", got)
		}
		mustPut(t, open(t, third, "ks"), "lone", "again", nil)
		for _, n := range nodes {
			nodetest.Await(t, "the rewritten key has replicated", func() bool { return value(open(t, n, "ks"), "lone") == "again" })
		}
	})
}

// Version vectors level off in a fleet that always has failed members, although values
// are overwritten all the time, and some processes die before they take part in sealing.
func TestSealingUnderChurn(t *testing.T) {
	t.Parallel()
	const day = 10 * time.Second
	size, days := tier.Size(5, 100), tier.Size(21, 90)
	renew, retire := tier.Size(2*day, 7*day), tier.Size(4*day, 37*day)
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var live []*nodetest.Machine
		start := func() *nodetest.Machine {
			cfg := node.Config{
				Name: fmt.Sprint("n", len(cluster.Machines())), Durability: node.DurabilityMemory, Logger: slog.New(slog.DiscardHandler),
				SealAfter: day / 10, ReapAfter: day, RenewAfter: renew, RetireAfter: retire,
			}
			if len(live) > 0 {
				cfg.Join = []string{live[len(live)-1].Node.MeshAddr()}
			}
			m := cluster.Start(cfg)
			nodetest.Await(t, m.Name()+" is ready", func() bool { return len(m.Node.NotReady()) == 0 })
			return m
		}
		for range size {
			live = append(live, start())
		}
		replaced := max(1, size/10)
		var entries, records []int // by day
		for d := range days {
			for range replaced {
				live[0].Crash()
				live = append(live[1:], start())
				nodetest.Settle(day / 2 / time.Duration(replaced))
			}
			start().Crash()
			for i, m := range live {
				mustPut(t, open(t, m, "ks"), fmt.Sprint(i*(d+1)%size), "v", nil)
			}
			nodetest.Settle(day / 2)
			st := statusOf(t, live[0])
			sum := 0
			for _, ks := range st.Keyspaces {
				sum += ks.ClockEntries
			}
			entries, records = append(entries, sum), append(records, keyspaceStatus(t, live[0], "_seals").Cells)
			if n := st.Drops["rejected_cell"]; n > 0 {
				t.Fatalf("day %d: %d values were rejected", d, n)
			}
		}
		t.Logf("clock entries by day: %v; sealing records: %v", entries, records)
		middle, last := slices.Max(entries[days/3:2*days/3]), slices.Max(entries[2*days/3:])
		if last > middle+middle/5 {
			t.Errorf("the version vectors grew from at most %d entries to %d", middle, last)
		}
		if most := slices.Max(records); most > 2*size*len(statusOf(t, live[0]).Keyspaces) {
			t.Errorf("%d sealing records have accumulated", most)
		}
	})
}

// In a large cluster, one restart makes no other node write. Closed incarnations are
// sealed when there is a batch of them.
func TestRestartsAreSealedInBatches(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 16, Configure: func(cfg *node.Config) {
			cfg.Durability, cfg.SealAfter = node.DurabilityMemory, time.Second
		}})
		all[1].Restart()
		nodetest.Settle(8 * time.Second)
		if ks := keyspaceStatus(t, all[0], "_members"); ks.ClockClosed != 1 || ks.ClockSealed != 0 {
			t.Errorf("after one restart: %d closed and %d sealed, want 1 and 0", ks.ClockClosed, ks.ClockSealed)
		}
		if writers := keyspaceStatus(t, all[0], "_seals").ClockEntries; writers > 0 {
			t.Errorf("after one restart, %d nodes have written to _seals", writers)
		}
		all[2].Restart()
		for _, m := range all {
			nodetest.Await(t, m.Name()+" has sealed both", func() bool { return keyspaceStatus(t, m, "_members").ClockSealed == 2 })
		}
		nodetest.Await(t, "the records are deleted", func() bool { return keyspaceStatus(t, all[0], "_seals").Cells == 0 })
	})
}

// A member that is cut off may hold the only copy of a write, so sealing waits for it.
func TestSealingWaitsForFailedMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) { cfg.SealAfter = time.Second }})
		cluster.Net.Isolate(all[2].Name())
		all[1].Restart()
		nodetest.Settle(30 * time.Second)
		if ks := keyspaceStatus(t, all[0], "_members"); ks.ClockClosed != 1 || ks.ClockSealed != 0 {
			t.Errorf("during the partition: %d closed and %d sealed, want 1 and 0", ks.ClockClosed, ks.ClockSealed)
		}
		cluster.Net.Heal()
		nodetest.Await(t, "the incarnation is sealed", func() bool { return keyspaceStatus(t, all[2], "_members").ClockSealed == 1 })
	})
}
