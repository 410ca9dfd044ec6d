package group_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

// A fullLog returns storage.ErrFull for the kinds of writes whose flags are set. If
// warns is set, Full reports the condition in advance.
type fullLog struct {
	logstore.Log
	commands, entries, terms, warns atomic.Bool
}

func (l *fullLog) Full() bool { return l.commands.Load() && l.warns.Load() }

func (l *fullLog) IsMonotonic() bool { return true }

func (l *fullLog) StoreLogs(logs []*raft.Log) error {
	for _, log := range logs {
		if l.commands.Load() && log.Type == raft.LogCommand || l.entries.Load() {
			return storage.ErrFull
		}
	}
	return l.Log.StoreLogs(logs)
}

func (l *fullLog) SetUint64(key []byte, value uint64) error {
	if l.terms.Load() {
		return storage.ErrFull
	}
	return l.Log.SetUint64(key, value)
}

// While one replica's disk is full, the others make progress, whether it was the leader
// or a follower. The replica does not fail, and catches up once there is free space.
func TestFullDisk(t *testing.T) {
	for name, fill := range map[string]func(c *cluster, logs map[string]*fullLog, leader *node) *node{
		"follower": func(c *cluster, logs map[string]*fullLog, leader *node) *node {
			n := c.without(leader)[0]
			logs[n.id].commands.Store(true)
			return n
		},
		"follower during an election": func(c *cluster, logs map[string]*fullLog, leader *node) *node {
			n := c.without(leader)[0]
			logs[n.id].commands.Store(true)
			logs[n.id].entries.Store(true)
			logs[n.id].terms.Store(true)
			if err := leader.groups["g"].TransferTo(background, c.without(leader)[1].id); err != nil {
				c.t.Fatal(err)
			}
			return n
		},
		"leader": func(c *cluster, logs map[string]*fullLog, leader *node) *node {
			logs[leader.id].warns.Store(true)
			logs[leader.id].commands.Store(true)
			return leader
		},
		"leader without warning": func(c *cluster, logs map[string]*fullLog, leader *node) *node {
			logs[leader.id].commands.Store(true)
			return leader
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs, reopen := make(map[string]*fullLog), make(map[string]chan struct{})
				c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
					if logs[cfg.ID] == nil {
						logs[cfg.ID], reopen[cfg.ID] = &fullLog{}, make(chan struct{}, 10)
					}
					logs[cfg.ID].Log = cfg.Log
					cfg.Log = logs[cfg.ID]
					cfg.Failed = func(err error) { t.Errorf("%s failed: %v", cfg.ID, err) }
					cfg.Reopen = func() { reopen[cfg.ID] <- struct{}{} }
				})
				leader := c.put("g", "a=1")
				c.waitConverged("g")
				n := fill(c, logs, leader)
				if n == leader {
					ctx, cancel := context.WithTimeout(background, time.Second)
					if _, err := n.groups["g"].Propose(ctx, []byte("b=1")); err == nil || errors.Is(err, storage.ErrFull) {
						t.Errorf("got %v, want a retryable error that does not match storage.ErrFull", err)
					}
					cancel()
				}
				others := c.without(n)
				for i := range 20 {
					c.put("g", fmt.Sprint("c=", i), others...)
				}
				c.waitConverged("g", others...)
				for len(reopen[n.id]) > 0 {
					<-reopen[n.id]
					if err := n.groups["g"].Close(background); err != nil {
						t.Error(err)
					}
					n.open("g")
				}
				if n != leader && !n.groups["g"].CannotStore() {
					t.Error("a follower with a full disk does not report that it cannot store entries")
				}
				time.Sleep(time.Minute)
				logs[n.id].commands.Store(false)
				logs[n.id].entries.Store(false)
				logs[n.id].terms.Store(false)
				c.waitConverged("g")
			})
		})
	}
}

// If all disks are full, the leader reports storage.ErrFull after it has tried to
// transfer leadership. Proposals succeed again once there is free space.
func TestFullDisksEverywhere(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			var logs []*fullLog
			c := newCluster(t, replicas, []string{"g"}, func(cfg *group.Config) {
				l := &fullLog{Log: cfg.Log}
				cfg.Log, logs = l, append(logs, l)
			})
			c.put("g", "a=1")
			for _, l := range logs {
				l.warns.Store(true)
				l.commands.Store(true)
			}
			await(t, "the leader to report a full disk", func() bool {
				_, err := c.leader("g").groups["g"].Propose(background, []byte("b=1"))
				if !errors.Is(err, group.ErrNotApplied) {
					t.Fatalf("got %v, want %v", err, group.ErrNotApplied)
				}
				return errors.Is(err, storage.ErrFull)
			})
			for _, l := range logs {
				l.commands.Store(false)
			}
			c.put("g", "b=1")
		})
	}
}

// A follower that has truncated a deposed leader's entries and has no space for their
// replacements asks to be reopened, because Raft still believes in the truncated
// entries.
func TestFullDiskAfterTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, reopen := make(map[string]*fullLog), make(map[string]chan struct{})
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			l, called := &fullLog{Log: cfg.Log}, make(chan struct{}, 1)
			logs[cfg.ID], reopen[cfg.ID] = l, called
			cfg.Log, cfg.Reopen = l, func() { called <- struct{}{} }
		})
		old := c.put("g", "a=1")
		c.waitConverged("g")
		c.isolate(old)
		for i := range 5 {
			group.Apply(old.groups["g"], fmt.Appendf(nil, "lost%d=1", i))
		}
		synctest.Wait()
		logs[old.id].entries.Store(true)
		c.put("g", "b=1", c.without(old)...)
		c.heal(old)
		<-reopen[old.id]
		if err := old.groups["g"].Close(background); err != nil {
			t.Fatal(err)
		}
		old.open("g")
		c.put("g", "last=1")
		if got := c.waitConverged("g"); strings.Contains(got, "lost") {
			t.Errorf("got %q", got)
		}
	})
}

// A follower whose disk was full for a long time catches up from the log and needs no
// snapshot.
func TestFullDiskNeedsNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := make(map[string]*fullLog)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			logs[cfg.ID] = &fullLog{Log: cfg.Log}
			cfg.Log, cfg.TrailingLogs = logs[cfg.ID], 1
		})
		for i := range 5 {
			c.put("g", fmt.Sprint("a=", i))
		}
		leader := c.leader("g")
		c.waitConverged("g")
		c.compact("g", c.nodes...)
		n := c.without(leader)[0]
		logs[n.id].commands.Store(true)
		c.put("g", "b=1")
		time.Sleep(5 * time.Minute)
		logs[n.id].commands.Store(false)
		c.waitConverged("g")
		if n.fsms["g"].restored {
			t.Error("the follower was sent a snapshot")
		}
	})
}
