package node_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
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
// The long variant also checks the heap and the idle traffic.
func TestSealingUnderChurn(t *testing.T) {
	if !tier.Long() { // the heap belongs to the whole process
		t.Parallel()
	}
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
		crash := func(m *nodetest.Machine) {
			m.Crash()
			m.Node = nil // the cluster retains the machine
		}
		heap := operator.Resource{Name: "heap in kB per node", Noise: 0.05}
		traffic := operator.Resource{Name: "idle bytes per second and node", Noise: 0.1}
		replaced := max(1, size/10)
		var entries, records []int // by day
		for d := range days {
			for range replaced {
				crash(live[0])
				live = append(live[1:], start())
				nodetest.Settle(day / 2 / time.Duration(replaced))
			}
			crash(start())
			for i, m := range live {
				mustPut(t, open(t, m, "ks"), fmt.Sprint(i*(d+1)%size), "v", nil)
			}
			nodetest.Settle(day / 4)
			sent := cluster.Net.Sent()
			nodetest.Settle(day / 4) // no node joins or writes
			if tier.Long() && d >= days/3 {
				var memory runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&memory)
				heap.Samples = append(heap.Samples, float64(memory.HeapAlloc)/1e3/float64(size))
				traffic.Samples = append(traffic.Samples, float64(cluster.Net.Sent()-sent)/(day/4).Seconds()/float64(size))
			}
			st := statusOf(t, live[0])
			sum := 0
			for _, ks := range st.Keyspaces {
				sum += ks.ClockEntries
			}
			entries, records = append(entries, sum), append(records, keyspaceStatus(t, live[0], "_seals").Cells)
			t.Logf("day %d at %v: %d clock entries, %d sealing records, members %v", d, time.Now().Format(time.TimeOnly), sum, records[d], st.Members)
			if n := st.Drops["rejected_cell"]; n > 0 {
				t.Fatalf("day %d: %d values were rejected", d, n)
			}
		}
		middle, last := slices.Max(entries[days/3:2*days/3]), slices.Max(entries[2*days/3:])
		if last > middle+middle/5 {
			t.Errorf("the version vectors grew from at most %d entries to %d", middle, last)
		}
		if most := slices.Max(records); most > 2*size*len(statusOf(t, live[0]).Keyspaces) {
			t.Errorf("%d sealing records have accumulated", most)
		}
		if tier.Long() {
			t.Logf("from day %d: %s: %.0f; %s: %.0f", days/3, heap.Name, heap.Samples, traffic.Name, traffic.Samples)
			if v := operator.CheckLevel([]operator.Resource{heap, traffic}); v != nil {
				t.Error(v)
			}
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

// A member needs SealAfter to accept a proposal. If new members arrive faster than that,
// one of them has always yet to answer, and sealing must proceed without it.
func TestSealingWhileMembersKeepJoining(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const sealAfter = 2 * time.Second
		all := cluster.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) {
			cfg.Durability, cfg.SealAfter, cfg.ReapAfter = node.DurabilityMemory, sealAfter, 3*sealAfter
		}})
		const keyspaces = 8 // so that a permanent member is responsible for one of them throughout
		for i := range keyspaces {
			name := fmt.Sprint("ks", i)
			mustPut(t, open(t, all[1], name), "k", "v", nil)
			nodetest.AwaitConverged(t, name, all...)
		}
		all[1].Restart()
		var previous *nodetest.Machine
		for i := range 12 {
			m := cluster.Start(node.Config{
				Name: fmt.Sprint("new", i), Join: []string{all[0].Node.MeshAddr()}, Durability: node.DurabilityMemory,
				SealAfter: time.Hour, // does not answer before it leaves, however long leaving takes
			})
			nodetest.Settle(sealAfter / 2)
			if previous != nil {
				if err := previous.Node.Leave(within(t, time.Minute)); err != nil {
					t.Fatal(err)
				}
			}
			previous = m
			for k := range keyspaces {
				if keyspaceStatus(t, all[0], fmt.Sprint("ks", k)).ClockSealed > 0 {
					return
				}
			}
		}
		t.Error("no keyspace was sealed")
	})
}

// A member that never answers stalls sealing. The warning names it, and clears once it has left.
func TestStalledSealingWarning(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 2, Configure: func(cfg *node.Config) {
			cfg.SealAfter, cfg.ReapAfter = time.Second, 5*time.Second
		}})
		silent := cluster.Start(node.Config{Name: "silent", Join: []string{all[0].Node.MeshAddr()}, SealAfter: time.Hour})
		for i := range 4 { // so that the silent member is not responsible for all keyspaces
			name := fmt.Sprint("ks", i)
			mustPut(t, open(t, all[1], name), "k", "v", nil)
			nodetest.AwaitConverged(t, name, all...)
		}
		all[1].Restart()
		stalled := func(m *nodetest.Machine) []client.Problem {
			return slices.DeleteFunc(statusOf(t, m).Problems(), func(p client.Problem) bool { return p.Code != problem.SealingStalled })
		}
		nodetest.Settle(45 * time.Second)
		warnings := 0
		for _, m := range all {
			problems := stalled(m)
			warnings += len(problems)
			for _, p := range problems {
				if !strings.HasPrefix(p.Fix, "repair silent, which did not agree") || !strings.HasSuffix(p.Fix, "'meshkv force-leave silent'") {
					t.Errorf("%s: got %q, want it to name the silent member, and a complete command", m.Name(), p)
				}
			}
			_, page := callHTTP(t, m, "GET", "/metrics", "")
			if want := fmt.Sprintf("\nmeshkv_sealing_stalled_keyspaces %d\n", len(problems)); !strings.Contains(page, want) {
				t.Errorf("%s: the metrics lack %q", m.Name(), want)
			}
			if len(problems) > 0 && !strings.Contains(page, "\nmeshkv_sealing_batch 1\n") {
				t.Errorf("%s: meshkv_sealing_batch does not count the restart", m.Name())
			}
		}
		if warnings == 0 {
			t.Fatal("no node warns")
		}
		if err := silent.Node.Leave(within(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the warnings have cleared", func() bool { return len(stalled(all[0]))+len(stalled(all[1])) == 0 })
	})
}
