package group_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// separateHeartbeats returns how many heartbeats of the named groups were not
// coalesced, and the terms of all their replicas.
func (c *cluster) separateHeartbeats(names ...string) (alone uint64, terms string) {
	c.t.Helper()
	for _, name := range names {
		for _, n := range c.nodes {
			s := mustStatus(c.t, n.groups[name])
			alone += s.Beats
			terms += fmt.Sprint(s.Term, " ")
		}
	}
	return alone, terms
}

// Idle groups keep their leaders with few messages, and all their heartbeats are
// coalesced.
func TestCoalescedHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var names []string
		for i := range 10 {
			names = append(names, fmt.Sprint("g", i))
		}
		c := newCoalescingCluster(t, 3, names, nil)
		for _, name := range names {
			c.put(name, "a=1")
			c.waitConverged(name)
		}
		time.Sleep(time.Second)
		alone, terms := c.separateHeartbeats(names...)
		var messages, sent uint64
		for _, n := range c.nodes {
			messages, sent = messages-n.beats.Stats.Messages.Load(), sent-n.beats.Stats.Beats.Load()
		}
		const seconds = 30
		time.Sleep(seconds * time.Second)
		for _, n := range c.nodes {
			messages, sent = messages+n.beats.Stats.Messages.Load(), sent+n.beats.Stats.Beats.Load()
		}
		aloneNow, termsNow := c.separateHeartbeats(names...)
		if aloneNow != alone || termsNow != terms {
			t.Errorf("%d heartbeats were not coalesced; the terms were %s, and are now %s", aloneNow-alone, terms, termsNow)
		}
		if each := sent / seconds / 20; each < 6 || each > 20 {
			t.Errorf("each follower got %d heartbeats a second", each)
		}
		if most := uint64(seconds * 6 * 25); messages > most {
			t.Errorf("got %d messages, want at most %d", messages, most)
		}
	})
}

// If coalesced heartbeats fail or hang, the leader falls back to separate RPCs before
// an election starts.
func TestHeartbeatFallback(t *testing.T) {
	for _, hanging := range []bool{false, true} {
		t.Run(fmt.Sprint("hanging ", hanging), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCoalescingCluster(t, 3, []string{"g"}, nil)
				c.put("g", "a=1")
				c.waitConverged("g")
				time.Sleep(time.Second)
				before, terms := c.separateHeartbeats("g")
				for _, n := range c.nodes {
					n.beats.hang.Store(hanging)
					n.beats.fail.Store(!hanging)
				}
				time.Sleep(10 * time.Second)
				after, now := c.separateHeartbeats("g")
				if now != terms {
					t.Errorf("the terms were %s, and are %s", terms, now)
				}
				if after-before < 2*10*2 {
					t.Errorf("%d heartbeats in 10 s", after-before)
				}
			})
		})
	}
}

// A replica that is reopened between two heartbeats learns the commit index again.
func TestReopenedBetweenHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCoalescingCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		time.Sleep(time.Second)
		n := c.without(leader)[0]
		if err := n.groups["g"].Close(background); err != nil {
			t.Fatal(err)
		}
		n.open("g")
		start := time.Now()
		c.waitConverged("g")
		if took := time.Since(start); took > 3*time.Second { // a heartbeat or two, and twice commitTimeout
			t.Errorf("catching up took %v", took)
		}
	})
}

// ReadIndex does not wait for the next batch of coalesced heartbeats.
func TestReadsSkipHeartbeatBatching(t *testing.T) {
	const oneWay = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCoalescingCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		g := leader.groups["g"]
		for range 4 { // commit the barrier, and open a stream to each voter, which are probed in rotation
			mustReadIndex(t, g)
		}
		for _, o := range c.without(leader) {
			c.network.SetDelay(requests(leader, o), oneWay)
			c.network.SetDelay(replies(o, leader), oneWay)
		}
		for range 10 {
			time.Sleep(33 * time.Millisecond)
			start := time.Now()
			mustReadIndex(t, g)
			if took := time.Since(start); took > 2*oneWay {
				t.Errorf("a read took %v", took)
			}
		}
	})
}

// A former leader stops sending heartbeats.
func TestNoHeartbeatsOfFormerLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCoalescingCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		time.Sleep(time.Second)
		g := leader.groups["g"]
		if err := g.Remove(background, leader.id, g.Configuration().Index); err != nil {
			t.Fatal(err)
		}
		await(t, "the leader to step down", func() bool { now, _ := g.Leadership(); return !now.Leads })
		before := leader.beats.Stats.Beats.Load()
		time.Sleep(time.Second)
		if n := leader.beats.Stats.Beats.Load() - before; n > 0 {
			t.Errorf("the former leader sent %d heartbeats", n)
		}
	})
}

// A failed leadership transfer can leave its target in a later term. It must rejoin an idle group without waiting for a write.
func TestIdleLeaderNoticesLaterTerm(t *testing.T) {
	for _, coalesced := range []bool{false, true} {
		t.Run(fmt.Sprint("coalesced ", coalesced), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, []string{"g"}, nil, coalesced)
				followers := c.without(c.put("g", "a=1"))
				c.waitConverged("g")
				time.Sleep(3 * time.Second)
				ahead := c.servers()[slices.Index(c.nodes, followers[0])]
				if err := group.RaiseTerm(followers[1].groups["g"], ahead); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Second)
				if s := mustStatus(t, followers[0].groups["g"]); s.Leader.ID == "" {
					t.Errorf("the replica in term %d knows no leader", s.Term)
				}
			})
		})
	}
}
