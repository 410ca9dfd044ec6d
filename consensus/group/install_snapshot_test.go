package group_test

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
)

// A follower that is ahead of a snapshot ignores it. Its state and log stay intact,
// including after a restart.
func TestSnapshotForAFollowerAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		configs := make(map[string]group.Config)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { configs[cfg.ID] = *cfg })
		leader := c.put("g", "a=1")
		if err := leader.groups["g"].Snapshot(); err != nil {
			t.Fatal(err)
		}
		c.put("g", "b=1")
		want := c.waitConverged("g")
		ahead := c.without(leader)[0]
		before := mustStatus(t, ahead.groups["g"])
		store, err := raft.NewFileSnapshotStore(filepath.Join(leader.dir, "g"), 1, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		list, err := store.List()
		if err != nil || len(list) != 1 || list[0].Index >= before.Last {
			t.Fatalf("got snapshots %v, %v, want one before entry %d", list, err, before.Last)
		}
		meta, data, err := store.Open(list[0].ID)
		if err != nil {
			t.Fatal(err)
		}
		resp := new(raft.InstallSnapshotResponse)
		req := &raft.InstallSnapshotRequest{
			RPCHeader: heartbeatOf(leader.id, 0).RPCHeader, SnapshotVersion: meta.Version, Term: before.Term, LastLogIndex: meta.Index, LastLogTerm: meta.Term,
			Size: meta.Size, Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
		}
		if err := configs[leader.id].Transport.InstallSnapshot(raft.ServerID(ahead.id), raft.ServerAddress(ahead.id), req, resp, data); err != nil || !resp.Success {
			t.Fatalf("got %+v, %v", resp, err)
		}
		if err := data.Close(); err != nil {
			t.Error(err)
		}
		if got := ahead.fsms["g"].state(); got != want || ahead.fsms["g"].restored {
			t.Errorf("the follower rolled back to %q from %q", got, want)
		}
		for range 2 {
			c.put("g", "c=1")
			c.waitConverged("g")
			c.close(ahead)
			c.start(ahead)
		}
		c.waitConverged("g")
	})
}

// A deposed leader has an uncommitted entry at the last index of the new leader's
// snapshot. It asks to be reopened, and then installs the snapshot.
func TestSnapshotForALogThatConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reopen := make(map[string]chan struct{})
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			asked := make(chan struct{})
			reopen[cfg.ID] = asked
			cfg.TrailingLogs, cfg.Reopen = 1, func() { close(asked) }
		})
		old := c.put("g", "a=1")
		c.waitConverged("g")
		c.isolate(old)
		for i := range 30 {
			group.Apply(old.groups["g"], fmt.Appendf(nil, "lost%d=1", i))
		}
		others := c.without(old)
		for i := range 5 {
			c.put("g", fmt.Sprintf("k%d=1", i), others...)
		}
		c.compact("g", others...)
		c.heal(old)
		<-reopen[old.id]
		if err := old.groups["g"].Close(background); err != nil {
			t.Fatal(err)
		}
		old.open("g")
		c.put("g", "last=1")
		if got := c.waitConverged("g"); strings.Contains(got, "lost") || !old.fsms["g"].restored {
			t.Errorf("got %q, from a snapshot: %v", got, old.fsms["g"].restored)
		}
	})
}

// A follower whose log starts right after a snapshot, with entries that never commit,
// accepts the leader's replacements. The entry that precedes them is only in the snapshot.
func TestUncommittedEntriesRightAfterASnapshot(t *testing.T) {
	for name, installed := range map[string]bool{"trimmed log": false, "installed snapshot": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				configs := make(map[string]group.Config)
				c := newCluster(t, 5, []string{"g"}, func(cfg *group.Config) {
					cfg.TrailingLogs = 1
					configs[cfg.ID] = *cfg
				})
				leader := c.put("g", "a=1")
				c.waitConverged("g")
				follower, majority := c.without(leader)[0], c.without(leader)[1:]
				if installed {
					c.isolate(follower)
					for i := range 5 {
						c.put("g", fmt.Sprintf("k%d=1", i), leader)
					}
					c.compact("g", leader)
					time.Sleep(time.Minute) // until appends that were prepared before the compaction have failed
					c.heal(follower)
					c.waitConverged("g")
					time.Sleep(30 * time.Second) // until the leader's backoff has ended
				}
				snapshot := mustStatus(t, leader.groups["g"]).Last
				for _, n := range majority {
					for _, cut := range []*node{leader, follower} {
						c.network.Cut(n.id, cut.id)
						c.network.Cut(cut.id, n.id)
					}
				}
				for i := range 3 {
					group.Apply(leader.groups["g"], fmt.Appendf(nil, "lost%d=1", i))
				}
				time.Sleep(100 * time.Millisecond)
				if !installed {
					c.compact("g", follower)
				}
				if first, err := configs[follower.id].Log.FirstIndex(); err != nil || first != snapshot+1 {
					t.Fatalf("the follower's log starts at %d, %v, want %d", first, err, snapshot+1)
				}
				c.put("g", "b=1", majority...)
				c.heal(leader)
				c.heal(follower)
				if got := c.waitConverged("g"); strings.Contains(got, "lost") {
					t.Errorf("got %q, want no uncommitted command", got)
				}
			})
		})
	}
}
