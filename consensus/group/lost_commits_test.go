package group_test

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/consensus/group"
)

// The log retains entries that a snapshot includes, and a leader can overwrite those too.
func TestLossOfCommitInSnapshotIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported atomic.Bool
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.LostCommits = func() { reported.Store(true) } })
		leader := c.put("g", "k=old")
		c.waitConverged("g")
		others := c.without(leader)
		absent, rolledBack := others[0], others[1]
		backup := t.TempDir()
		c.close(rolledBack)
		if err := os.CopyFS(backup, os.DirFS(rolledBack.dir)); err != nil {
			t.Fatal(err)
		}
		c.start(rolledBack)
		c.put("g", "k=kept")
		c.waitConverged("g")
		c.close(absent)
		c.put("g", "k=lost", leader)
		c.compact("g", leader)
		if reported.Load() {
			t.Fatal("a loss is reported before the rollback")
		}

		c.isolate(leader)
		c.close(rolledBack)
		if err := errors.Join(os.RemoveAll(rolledBack.dir), os.CopyFS(rolledBack.dir, os.DirFS(backup))); err != nil {
			t.Fatal(err)
		}
		c.start(absent)
		c.start(rolledBack)
		c.put("g", "other=new", others...)
		c.heal(leader)
		await(t, "the report of the loss", reported.Load)
	})
}
