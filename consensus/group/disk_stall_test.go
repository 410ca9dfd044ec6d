package group_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
)

// A delayedLog delays every write.
type delayedLog struct {
	logstore.Log
	delay atomic.Int64 // a time.Duration
}

func (l *delayedLog) wait() {
	for start := time.Now(); time.Since(start) < time.Duration(l.delay.Load()); {
		time.Sleep(50 * time.Millisecond)
	}
}

func (l *delayedLog) StoreLogs(logs []*raft.Log) error {
	l.wait()
	return l.Log.StoreLogs(logs)
}

func (l *delayedLog) SetUint64(key []byte, value uint64) error {
	l.wait()
	return l.Log.SetUint64(key, value)
}

func (l *delayedLog) IsMonotonic() bool { return true }

func newDelayedCluster(t *testing.T, size int) (*cluster, map[string]*delayedLog) {
	logs := make(map[string]*delayedLog)
	c := newCoalescingCluster(t, size, []string{"g"}, func(cfg *group.Config) {
		logs[cfg.ID] = &delayedLog{Log: cfg.Log}
		cfg.Log = logs[cfg.ID]
	})
	t.Cleanup(func() {
		for _, l := range logs {
			l.delay.Store(0)
		}
	})
	return c, logs
}

func TestLeaderWithHungDiskStepsDown(t *testing.T) {
	for name, write := range map[string]func(context.Context, *group.Group){
		"command": func(ctx context.Context, g *group.Group) { _, _ = g.Propose(ctx, []byte("b=1")) },
		// Raft's main loop itself waits for this write.
		"configuration": func(ctx context.Context, g *group.Group) {
			_ = g.AddLearner(ctx, group.Server{ID: "x", Addr: "x"}, g.Configuration().Index)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, logs := newDelayedCluster(t, 3)
				old := c.put("g", "a=1")
				g := old.groups["g"]
				logs[old.id].delay.Store(int64(time.Hour))
				start := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				write(ctx, g)

				c.put("g", "c=1", c.without(old)...)
				if took := time.Since(start); took > 10*time.Second {
					t.Errorf("writes resumed after %v, want at most 10s", took)
				}
				if now, _ := g.Leadership(); now.Leads || !g.Stalled() || !g.CannotStore() || g.Leader().ID == old.id {
					t.Errorf("old leader: %+v, stalled %v, cannot store %v, leader %v", now, g.Stalled(), g.CannotStore(), g.Leader())
				}
				if _, err := g.ReadIndex(t.Context()); err == nil {
					t.Error("the old leader confirmed a read")
				}

				logs[old.id].delay.Store(0)
				c.waitConverged("g")
				if g.Stalled() || g.CannotStore() {
					t.Error("still stalled after the disk recovered")
				}
			})
		})
	}
}

func TestSlowDiskCausesNoElection(t *testing.T) {
	for name, test := range map[string]struct {
		voters int
		delay  time.Duration
		all    bool
	}{
		"leader":     {voters: 3, delay: group.StallTimeout - time.Second},
		"all voters": {voters: 3, delay: 1500 * time.Millisecond, all: true},
		"only voter": {voters: 1, delay: 2 * group.StallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, logs := newDelayedCluster(t, test.voters)
				leader := c.put("g", "a=1")
				g := leader.groups["g"]
				term := g.Term()
				for id, l := range logs {
					if test.all || id == leader.id {
						l.delay.Store(int64(test.delay))
					}
				}
				for range 5 {
					if _, err := g.Propose(t.Context(), []byte("b=1")); err != nil {
						t.Fatal(err)
					}
				}
				if now, _ := g.Leadership(); now.Term != term {
					t.Errorf("leadership is %+v, want term %d", now, term)
				}
			})
		})
	}
}
