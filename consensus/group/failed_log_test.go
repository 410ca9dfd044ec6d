package group_test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

// A failingLog returns storage.ErrFailed from reads or writes while the corresponding
// flag is set.
type failingLog struct {
	logstore.Log
	reads, writes atomic.Bool
}

var errDisk = fmt.Errorf("%w: broken disk", storage.ErrFailed)

func (l *failingLog) StoreLogs(logs []*raft.Log) error {
	if l.writes.Load() {
		return errDisk
	}
	return l.Log.StoreLogs(logs)
}

func (l *failingLog) SetUint64(key []byte, value uint64) error {
	if l.writes.Load() {
		return errDisk
	}
	return l.Log.SetUint64(key, value)
}

func (l *failingLog) GetLog(index uint64, log *raft.Log) error {
	if l.reads.Load() {
		return errDisk
	}
	return l.Log.GetLog(index, log)
}

func (l *failingLog) IsMonotonic() bool { return true }

// A replica whose log fails calls Config.Failed once and can be closed cleanly, and the
// rest of the group continues. The cases include the two in which Raft would panic:
// storing a term and reading a committed entry.
func TestLogFails(t *testing.T) {
	for name, breaks := range map[string]func(c *cluster, l *failingLog, leader *node){
		"in an election": func(c *cluster, l *failingLog, leader *node) {
			l.writes.Store(true)
			c.kill(leader)
		},
		"at an append": func(c *cluster, l *failingLog, leader *node) {
			l.writes.Store(true)
			c.put("g", "b=1")
		},
		"at a commit": func(c *cluster, l *failingLog, leader *node) {
			l.reads.Store(true)
			c.put("g", "b=1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs, failed := make(map[string]*failingLog), make(map[string]chan error)
				c := newCluster(t, 4, []string{"g"}, func(cfg *group.Config) {
					l, called := &failingLog{Log: cfg.Log}, make(chan error, 2)
					logs[cfg.ID], failed[cfg.ID] = l, called
					cfg.Log, cfg.Failed = l, func(err error) { called <- err }
				})
				leader := c.put("g", "a=1")
				c.waitConverged("g")
				n := c.without(leader)[0]
				breaks(c, logs[n.id], leader)
				if err := <-failed[n.id]; !errors.Is(err, storage.ErrFailed) {
					t.Errorf("Failed was called with %v, want storage.ErrFailed", err)
				}
				if err := n.groups["g"].Close(background); err != nil {
					t.Errorf("close: %v", err)
				}
				if len(failed[n.id]) > 0 {
					t.Error("Failed was called twice")
				}
				var others []*node
				for _, o := range c.without(n) {
					if o.groups != nil {
						others = append(others, o)
					}
				}
				logs[n.id].writes.Store(false)
				logs[n.id].reads.Store(false)
				if len(others) == 2 { // two of four voters are not a majority
					n.open("g")
					others = append(others, n)
				}
				c.put("g", "last=1", others...)
				c.waitConverged("g", others...)
			})
		})
	}
}

// The read fails in the goroutine that sends a pipeline's requests, which then cannot stop the goroutine that consumes the responses.
func TestLeaderClosesAfterFailedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, failed := make(map[string]*failingLog), make(chan error, 1)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			logs[cfg.ID] = &failingLog{Log: cfg.Log}
			cfg.Log, cfg.Failed = logs[cfg.ID], func(err error) { failed <- err }
		})
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		logs[leader.id].reads.Store(true)
		<-failed
		synctest.Sleep(time.Second)
		closed := make(chan error, 1)
		go func() { closed <- leader.groups["g"].Close(background) }()
		select {
		case err := <-closed:
			if err != nil {
				t.Errorf("close: %v", err)
			}
		case <-time.After(time.Minute):
			t.Fatal("Close has not returned after a minute")
		}
		c.put("g", "b=1", c.without(leader)...)
	})
}

// If the log cannot be read or written, Open fails with the log's error.
func TestLogFailsOnOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log *failingLog
		c := newCluster(t, 1, []string{"g"}, func(cfg *group.Config) { log = &failingLog{Log: cfg.Log}; cfg.Log = log })
		c.put("g", "a=1")
		n := c.nodes[0]
		if err := n.groups["g"].Close(background); err != nil {
			t.Fatal(err)
		}
		for what, broken := range map[string]*atomic.Bool{"reads": &log.reads, "writes": &log.writes} {
			broken.Store(true)
			if err := c.openErrorWithLog(n, log); !errors.Is(err, storage.ErrFailed) {
				t.Errorf("Open with failing %s: got %v, want storage.ErrFailed", what, err)
			}
			broken.Store(false)
		}
		n.open("g")
	})
}
