package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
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
		if got := st.Drops["rejected_cell"]; got < 2 { // the value and its registry entry, which the other nodes had written too
			t.Errorf("got %d rejected cells, want 2 or more", got)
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
