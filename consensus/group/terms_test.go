package group_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/heartbeat"
	"github.com/meshkv/meshkv/consensus/logstore"
)

// heartbeatOf returns a heartbeat from the given leader and term.
func heartbeatOf(leader string, term uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(leader), Addr: []byte(leader)}, Term: term}
}

// A replica never creates an entry for a term that it did not lead. If a heartbeat with
// a later term reaches the leader just before a command does, the command must not be
// stored with that term.
func TestDeposedLeaderStoresNothing(t *testing.T) {
	for _, coalesced := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			configs := make(map[string]group.Config)
			c := startCluster(t, 3, []string{"g"}, func(cfg *group.Config) { configs[cfg.ID] = *cfg }, coalesced)
			leader := c.put("g", "a=1")
			c.waitConverged("g")
			g := leader.groups["g"]
			now, _ := g.Leadership()
			other := c.without(leader)[0]
			if coalesced {
				beat := heartbeat.Beat{Term: now.Term + 1, Leader: other.id, Addr: other.id}
				if a, err := configs[other.id].Heartbeats.Ask(leader.id, beat, time.Second); err == nil {
					t.Errorf("the leader answered another leader's coalesced heartbeat with %+v", a)
				}
			}
			resp := new(raft.AppendEntriesResponse)
			if err := configs[other.id].Transport.AppendEntries(raft.ServerID(leader.id), raft.ServerAddress(leader.id), heartbeatOf(other.id, now.Term+1), resp); err != nil || resp.Term != now.Term+1 {
				t.Fatalf("heartbeat of a later term: %+v, %v", resp, err)
			}
			group.Apply(g, []byte("x=1"))
			synctest.Wait()
			log, err := leader.store.Group("g")
			if err != nil {
				t.Fatal(err)
			}
			last, _ := log.LastIndex()
			var entry raft.Log
			if err := log.GetLog(last, &entry); err != nil || entry.Term > now.Term {
				t.Errorf("entry %d is of term %d, which the replica did not lead: %v", last, entry.Term, err)
			}
		})
	}
}

// A gatedLog blocks appends until its gate is closed, if it has one.
type gatedLog struct {
	logstore.Log
	gate chan struct{}
}

func (l *gatedLog) StoreLogs(logs []*raft.Log) error {
	if l.gate != nil {
		<-l.gate
	}
	return l.Log.StoreLogs(logs)
}

func (l *gatedLog) IsMonotonic() bool { return true }

// While a follower's main loop waits for the disk, the follower still answers its
// leader's heartbeats, but a heartbeat cannot change its term.
func TestHeartbeatsOfABusyFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		configs, logs := make(map[string]group.Config), make(map[string]*gatedLog)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			logs[cfg.ID] = &gatedLog{Log: cfg.Log}
			cfg.Log = logs[cfg.ID]
			configs[cfg.ID] = *cfg
		})
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		now, _ := leader.groups["g"].Leadership()
		busy := c.without(leader)[0]
		synctest.Wait()
		gate := make(chan struct{})
		logs[busy.id].gate = gate
		c.put("g", "b=1")
		synctest.Wait()
		beat := func(term uint64) (*raft.AppendEntriesResponse, error) {
			resp := new(raft.AppendEntriesResponse)
			return resp, configs[leader.id].Transport.AppendEntries(raft.ServerID(busy.id), raft.ServerAddress(busy.id), heartbeatOf(leader.id, term), resp)
		}
		start := time.Now()
		if resp, err := beat(now.Term); err != nil || !resp.Success || time.Since(start) > 0 {
			t.Errorf("a heartbeat of its leader: %+v, %v after %v", resp, err, time.Since(start))
		}
		if resp, err := beat(now.Term + 1); err == nil {
			t.Errorf("a heartbeat of a later term was answered outside the main loop: %+v", resp)
		}
		if s, err := busy.groups["g"].Status(); err != nil || s.Term != now.Term {
			t.Errorf("the term became %d while entries of term %d were stored, %v", s.Term, now.Term, err)
		}
		close(gate)
		c.waitConverged("g")
	})
}
