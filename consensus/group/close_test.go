package group_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
)

// A refusingLog fails every append while on is set.
type refusingLog struct {
	logstore.Log
	on *atomic.Bool
}

func (l refusingLog) StoreLogs(logs []*raft.Log) error {
	if l.on.Load() {
		return errors.New("refused")
	}
	return l.Log.StoreLogs(logs)
}

// A follower that rejects an entry while more are in flight receives them all later,
// and the leader can still be closed. Raft's own pipelines fail this in about half of
// the rounds.
func TestRefusedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := make(map[string]*atomic.Bool)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			cfg.Election = 10 * time.Second
			refuse[cfg.ID] = new(atomic.Bool)
			cfg.Log = refusingLog{cfg.Log, refuse[cfg.ID]}
		})
		leader := c.put("g", "a=1")
		follower := c.without(leader)[0]
		for round := range 10 {
			c.waitConverged("g")
			time.Sleep(time.Second) // let Raft switch back to pipelining
			toFollower := requests(leader, follower)
			c.network.Block(toFollower)
			refuse[follower.id].Store(true)
			for i := range 3 { // one entry to be rejected, one in flight, and one more
				c.put("g", fmt.Sprintf("k%d=%d", i, round))
				synctest.Wait()
			}
			c.network.Unblock(toFollower)
			synctest.Wait()
			refuse[follower.id].Store(false)
		}
		c.waitConverged("g")
	})
}

// Close does not wait for other replicas, even if a snapshot transfer is stalled on the
// sending or the receiving side.
func TestCloseDuringSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.TrailingLogs = 1; cfg.Election = 10 * time.Second })
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		late := c.without(leader)[0]
		c.close(late)
		c.put("g", "large="+strings.Repeat("x", 4<<20), c.without(late)...) // larger than a stream's buffer
		for i := range 5 {
			c.put("g", fmt.Sprintf("k%d=", i), c.without(late)...)
		}
		c.compact("g", c.without(late)...)
		c.network.SetDelay(requests(leader, late), time.Second)
		c.start(late)
		await(t, "the snapshot transfer to start", func() bool {
			found, err := filepath.Glob(filepath.Join(late.dir, "g", "snapshots", "*.tmp"))
			return err == nil && len(found) > 0
		})
		synctest.Wait()
		c.network.Cut(leader.id, late.id)
		for _, n := range []*node{leader, late} {
			start := time.Now()
			c.close(n)
			if took := time.Since(start); took > time.Second {
				t.Errorf("%s took %v", n.id, took)
			}
		}
	})
}

// A leader that cannot transfer leadership closes as soon as ctx is done.
func TestCloseIsolatedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Election = 10 * time.Second })
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		c.isolate(leader)
		ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
		defer cancel()
		start := time.Now()
		if err := leader.groups["g"].Close(ctx); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took > 200*time.Millisecond {
			t.Errorf("Close took %v", took)
		}
	})
}
