package group_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// In an idle group, followers learn of a commit one network hop after the leader. In a
// busy group, the notice may be delayed slightly.
func TestFollowersLearnOfCommits(t *testing.T) {
	const oneWay = 3 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		for _, o := range c.without(leader) {
			c.network.SetDelay(requests(leader, o), oneWay)
			c.network.SetDelay(replies(o, leader), oneWay)
		}
		for i, pause := range []time.Duration{1 * time.Second, 10 * time.Second, 100 * time.Millisecond, 0, 0, 0, 50 * time.Millisecond} {
			time.Sleep(pause)
			start := time.Now()
			c.put("g", fmt.Sprint("a=", i))
			committed := time.Now()
			if took := committed.Sub(start); took > 2*oneWay {
				t.Errorf("commit %d took %v", i, took)
			}
			for _, n := range c.nodes {
				await(t, "the command to be applied", func() bool { return n.fsms["g"].get("a") == fmt.Sprint(i) })
			}
			most := oneWay + time.Millisecond // plus await's polling interval
			if pause < 80*time.Millisecond {
				most += 40 * time.Millisecond
			}
			if took := time.Since(committed); took > most {
				t.Errorf("commit %d was known after %v, want %v", i, took, most)
			}
		}
	})
}

// A follower that is waiting for a commit is notified immediately, even in a busy
// group.
func TestWaitingFollowerIsNotifiedImmediately(t *testing.T) {
	const oneWay = 3 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		for _, o := range c.without(leader) {
			c.network.SetDelay(requests(leader, o), oneWay)
			c.network.SetDelay(replies(o, leader), oneWay)
		}
		for i := range 20 {
			c.put("g", fmt.Sprint("a=", i))
			s := mustStatus(t, leader.groups["g"])
			asks := c.without(leader)[i%2]
			start := time.Now()
			leader.groups["g"].NotifyCommit(asks.id, s.Commit)
			await(t, "the command to be applied", func() bool { return asks.fsms["g"].get("a") == fmt.Sprint(i) })
			// Allow an extra round trip: this follower may acknowledge the entry after
			// the other one.
			if took := time.Since(start); took > 3*oneWay+time.Millisecond {
				t.Errorf("commit %d was known after %v", i, took)
			}
		}
	})
}

// A follower that missed a commit notice, or that restarted, still learns of the commit
// before Raft's commitTimeout.
func TestFollowersLearnWithoutNotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		time.Sleep(time.Second)
		late := c.without(leader)[0]
		toLate := requests(leader, late)
		c.network.Block(toLate)
		c.put("g", "a=1")
		c.network.Unblock(toLate)
		start := time.Now()
		c.waitConverged("g")
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("a blocked follower took %v to catch up", took)
		}
		c.close(late)
		c.start(late)
		start = time.Now()
		c.waitConverged("g")
		if took := time.Since(start); took > 300*time.Millisecond {
			t.Errorf("a restarted follower took %v to catch up", took)
		}
	})
}

// A follower catches up promptly after a long outage. Raft's own backoff would delay
// that by up to 10 s.
func TestCatchUpAfterLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		late := c.without(leader)[0]
		c.close(late)
		for i := range 60 {
			c.put("g", fmt.Sprint("a=", i), c.without(late)...)
			time.Sleep(time.Second)
		}
		c.start(late)
		start := time.Now()
		c.waitConverged("g")
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("catching up took %v", took)
		}
	})
}

// An idle group sends nothing but heartbeats.
func TestIdleGroupIsQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=0")
		c.waitConverged("g")
		time.Sleep(time.Second)
		sent := func() uint64 {
			return mustStatus(t, leader.groups["g"]).Appends
		}
		before := sent()
		time.Sleep(time.Minute)
		if n := sent() - before; n != 0 {
			t.Errorf("%d appends in an idle minute", n)
		}
		c.put("g", "a=1")
		c.waitConverged("g")
		time.Sleep(time.Second)
		// Each follower gets the entry and a commit notice. If the first follower commits the
		// entry before it is sent to the second, that append already carries the commit index.
		if n := sent() - before; n != 3 && n != 4 {
			t.Errorf("%d appends for one commit, want 3 or 4", n)
		}
	})
}
