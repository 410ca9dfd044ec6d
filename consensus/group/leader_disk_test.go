package group_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
)

// A diskLog simulates a disk. Each write has a fixed latency, and can be made to hang
// or fail.
type diskLog struct {
	logstore.Log
	latency time.Duration
	hangs   atomic.Pointer[chan struct{}]
	broken  atomic.Bool
}

func (l *diskLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

func (l *diskLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(l.latency)
	if c := l.hangs.Load(); c != nil {
		<-*c
	}
	if l.broken.Load() {
		return errors.New("broken disk")
	}
	return l.Log.StoreLogs(logs)
}

// diskCluster starts three nodes whose logs are diskLogs with the given latency.
func diskCluster(t *testing.T, latency time.Duration) (*cluster, map[string]*diskLog) {
	t.Helper()
	disks := make(map[string]*diskLog)
	return newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
		disks[cfg.ID] = &diskLog{Log: cfg.Log, latency: latency}
		cfg.Log = disks[cfg.ID]
	}), disks
}

// A commit takes the latency of one disk write, because the leader and its followers
// write in parallel.
func TestLeaderAndFollowersWriteInParallel(t *testing.T) {
	const latency = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c, _ := diskCluster(t, latency)
		c.put("g", "a=0")
		c.waitConverged("g")
		time.Sleep(time.Second)
		for range 5 {
			start := time.Now()
			c.put("g", "a=1")
			if took := time.Since(start); took >= 2*latency {
				t.Errorf("the commit took %v", took)
			}
		}
	})
}

// While the leader's disk hangs, an entry that only followers have stored is invisible
// to the proposer, to reads and to the followers' FSMs. It becomes visible everywhere
// once the leader has stored it.
func TestCommitWaitsForTheLeadersDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disks := diskCluster(t, 0)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		g, hangs := leader.groups["g"], make(chan struct{})
		mustReadIndex(t, g) // the first read of a term writes a barrier
		disks[leader.id].hangs.Store(&hangs)
		got := make(chan error, 1)
		go func() {
			_, err := g.Propose(context.Background(), []byte("a=1"))
			got <- err
		}()
		time.Sleep(group.StallTimeout - time.Second) // after that, the leader resigns
		before := mustReadIndex(t, g)
		for _, n := range c.nodes {
			if v := n.fsms["g"].get("a"); v != "0" {
				t.Errorf("%s has %s", n.id, v)
			}
		}
		select {
		case err := <-got:
			t.Fatalf("Propose returned before the leader's disk write: %v", err)
		default:
		}
		close(hangs)
		if err := <-got; err != nil {
			t.Fatal(err)
		}
		after, err := g.ReadIndex(context.Background())
		if err != nil || after != before+1 {
			t.Errorf("read index is %d after the write and was %d before, want an increase of 1: %v", after, before, err)
		}
		c.waitConverged("g")
		if v := leader.fsms["g"].get("a"); v != "1" {
			t.Errorf("a is %s", v)
		}
	})
}

// If the leader's disk fails, a proposal in flight has an unknown outcome. The leader
// neither applies the entry nor takes a snapshot that claims it, but the followers
// commit it.
func TestLeadersDiskFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disks := diskCluster(t, 0)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		disks[leader.id].broken.Store(true)
		g := leader.groups["g"]
		if _, err := g.Propose(context.Background(), []byte("a=1")); !errors.Is(err, group.ErrUnknownOutcome) || errors.Is(err, group.ErrNotApplied) {
			t.Fatalf("got %v", err)
		}
		if err := g.Snapshot(); err == nil {
			t.Error("Snapshot succeeded after the log failed")
		}
		fsm, others := leader.fsms["g"], c.without(leader)
		c.kill(leader)
		c.put("g", "b=1", others...)
		c.waitConverged("g", others...)
		if a, b := others[0].fsms["g"].get("a"), fsm.get("a"); a != "1" || b != "0" {
			t.Errorf("the followers have a=%s and the failed leader has a=%s, want 1 and 0", a, b)
		}
		c.heal(leader)
		c.start(leader) // with a working disk
		c.waitConverged("g")
	})
}
