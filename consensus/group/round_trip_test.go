package group_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// wideAreaRTT exceeds the default timeout of a coalesced heartbeat.
const wideAreaRTT = 200 * time.Millisecond

func statusOf(t *testing.T, g *group.Group) group.Status {
	t.Helper()
	s := mustStatus(t, g)
	return s
}

// runWideArea calls test with the leader of three replicas that are wideAreaRTT apart.
func runWideArea(t *testing.T, test func(t *testing.T, c *cluster, leader *node)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCoalescingCluster(t, 3, []string{"g"}, nil)
		c.network.SetDelay(testnet.Route{}, wideAreaRTT/2)
		c.put("g", "x=1")
		time.Sleep(5 * time.Second)
		test(t, c, c.leader("g", c.nodes...))
	})
}

// A leader whose only follower is far away stays the leader, whether or not coalesced
// heartbeats work. If they do, it needs no others.
func TestDistantFollowerKeepsLeader(t *testing.T) {
	runWideArea(t, func(t *testing.T, c *cluster, leader *node) {
		g := leader.groups["g"]
		before := statusOf(t, g)
		time.Sleep(10 * time.Second)
		if n := statusOf(t, g).Beats - before.Beats; n > 0 {
			t.Errorf("%d heartbeats were not coalesced", n)
		}

		c.isolate(c.without(leader)[0])
		defer c.heal(c.without(leader)[0])
		for _, hang := range []bool{false, true} {
			leader.beats.hang.Store(hang)
			time.Sleep(10 * time.Second)
			if now, _ := g.Leadership(); !now.Leads || now.Term != before.Term {
				t.Fatalf("coalesced heartbeats hang: %v; got %+v, want the leader of term %d", hang, now, before.Term)
			}
		}
	})
}

// QuorumRoundTrip follows the nearest follower that is reachable.
func TestQuorumRoundTrip(t *testing.T) {
	runWideArea(t, func(t *testing.T, c *cluster, leader *node) {
		check := func(want time.Duration) {
			t.Helper()
			time.Sleep(5 * time.Second)
			if got := leader.groups["g"].QuorumRoundTrip(); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		}
		check(wideAreaRTT)
		near := c.without(leader)[0]
		c.network.SetDelay(testnet.Route{From: near.id}, time.Millisecond)
		c.network.SetDelay(testnet.Route{To: near.id}, time.Millisecond)
		check(2 * time.Millisecond)
		c.isolate(near)
		defer c.heal(near)
		check(wideAreaRTT)
	})
}

// Reads and proposals that overlap each take one round trip, and do not also wait for
// earlier ones.
func TestWideAreaRequestsOverlap(t *testing.T) {
	runWideArea(t, func(t *testing.T, _ *cluster, leader *node) {
		g := leader.groups["g"]
		mustReadIndex(t, g) // commits the term's barrier
		var calls sync.WaitGroup
		for range 30 {
			for name, call := range map[string]func() error{
				"read":     func() error { _, err := g.ReadIndex(background); return err },
				"proposal": func() error { _, err := g.Propose(background, []byte("x=2")); return err },
			} {
				calls.Go(func() {
					start := time.Now()
					if err := call(); err != nil || time.Since(start) != wideAreaRTT {
						t.Errorf("%s: got %v after %v, want success after %v", name, err, time.Since(start), wideAreaRTT)
					}
				})
			}
			time.Sleep(20 * time.Millisecond)
		}
		calls.Wait()
	})
}

// While rounds overlap, a read is confirmed only by heartbeats that were sent after it
// started.
func TestOverlappingRoundsServeNoUnconfirmedRead(t *testing.T) {
	runWideArea(t, func(t *testing.T, c *cluster, leader *node) {
		g := leader.groups["g"]
		mustReadIndex(t, g)
		var early sync.WaitGroup
		defer early.Wait()
		early.Go(func() {
			if _, err := g.ReadIndex(background); err != nil {
				t.Errorf("the read whose heartbeats arrived: %v", err)
			}
		})
		time.Sleep(wideAreaRTT * 3 / 4) // the responses are on their way
		cut := testnet.Route{From: leader.id}
		c.network.Block(cut)
		defer c.network.Unblock(cut)
		if _, err := g.ReadIndex(background); err == nil {
			t.Error("a read succeeded although none of its heartbeats arrived")
		}
	})
}
