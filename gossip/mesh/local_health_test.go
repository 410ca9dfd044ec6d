package mesh

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// An overloaded node suspects no peer, but still dials them.
func TestRosterSuspectsNoPeerWhileOverloaded(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("x", 1, StatusAlive))
	drain(r)
	r.monitor.TimerFired(epoch.Add(-liveness.LateThreshold), epoch)
	expect(t, "late", kinds(r.tick(epoch, 9)), []string{"dial x:1"})
	r.dialed(epoch, "x", false)
	now := epoch
	for ; now.Before(epoch.Add(30 * time.Second)); now = now.Add(controlTick) {
		r.monitor.TimerFired(now.Add(-liveness.LateThreshold), now)
		r.tick(now, 9)
	}
	expect(t, "overloaded for a long time", drain(r), nil)
	now = now.Add(liveness.RecoveryPeriod)
	r.tick(now, 9)
	expect(t, "recovered", drain(r), []string{"x suspect 1"})
}

// A new node is normally announced by gossip. Its linked peers push/pull with it only
// if the gossip does not arrive.
func TestRosterWaitsForGossip(t *testing.T) {
	r := testRoster("m", 5)
	for i := range 100 {
		r.updateMember(epoch, member(string(rune('a'+i/10))+string(rune('a'+i%10)), 0, StatusAlive))
	}
	r.tick(epoch, 0)
	r.linkUp(epoch, peer("new", 1), false)
	r.linkUp(epoch, peer("lost", 1), false)
	expect(t, "not yet", kinds(r.tick(epoch.Add(4*time.Second), 9)), nil)
	r.updateMember(epoch.Add(4*time.Second), member("new", 1, StatusAlive))
	expect(t, "gossip lost it", kinds(r.tick(epoch.Add(5*time.Second), 9)), []string{"join lost:1"})
	now := epoch.Add(6 * time.Second)
	r.linkDown(now, "lost")
	r.linkDown(now, "new")
	r.updateMember(now, member("new", 1, StatusFailed))
	r.linkUp(now, peer("new", 1), false)
	expect(t, "back from a failure", kinds(r.tick(now, 9)), []string{"join new:1"})
}

func TestRateLimiter(t *testing.T) {
	limiter := newRateLimiter(4, time.Second)
	now, n := epoch, 0
	for ; now.Before(epoch.Add(10 * time.Second)); now = now.Add(10 * time.Millisecond) {
		if limiter.AllowN(now, 1) {
			n++
		}
		if now.Equal(epoch.Add(10*time.Millisecond)) && n != 2 {
			t.Errorf("%d allowed in the first two attempts, want 2", n)
		}
	}
	if n < 40 || n > 44 {
		t.Errorf("%d in 10 s", n)
	}
}

// A node that is overloaded when SWIM declares a member failed reports it as suspect
// for up to maxFailureDelay, to wait for a refutation.
func TestRosterDelaysFailuresWhileOverloaded(t *testing.T) {
	r := testRoster("m", 5)
	for _, name := range []string{"back", "dead"} {
		r.updateMember(epoch, member(name, 1, StatusAlive))
		r.linkUp(epoch, peer(name, 1), true)
		r.linkDown(epoch, name)
	}
	drain(r)
	late := func(now time.Time) { r.monitor.TimerFired(now.Add(-liveness.LateThreshold), now) }
	late(epoch)
	r.updateMember(epoch, member("back", 1, StatusFailed))
	r.updateMember(epoch, member("dead", 1, StatusFailed))
	expect(t, "late", drain(r), []string{"back suspect 1", "dead suspect 1"})
	now := epoch
	for ; now.Before(epoch.Add(liveness.MaxFailureDelay)); now = now.Add(time.Second) {
		late(now)
		expect(t, "within maxFailureDelay", kinds(r.tick(now, 9)), nil)
	}
	r.updateMember(now, member("back", 1, StatusAlive))
	late(now)
	r.tick(now, 9)
	expect(t, "after maxFailureDelay", drain(r), []string{"back alive 1", "dead failed 1"})
	r.updateMember(now, member("back", 1, StatusFailed))
	now = now.Add(liveness.RecoveryPeriod)
	r.tick(now, 9)
	expect(t, "recovered", drain(r), []string{"back failed 1"})
	r.updateMember(now, member("back", 1, StatusAlive))
	r.updateMember(now, member("back", 1, StatusFailed))
	expect(t, "healthy", drain(r), nil)
}

// All peers linked to a member see its failure at the same time, but spread out their
// push/pulls with it.
func TestRosterSpreadsOutJoinsOfFailedMember(t *testing.T) {
	const n = 150
	soon := 0
	for i := range n {
		r := testRoster(fmt.Sprintf("m%03d", i), 5)
		for j := range n {
			r.updateMember(epoch, member(fmt.Sprintf("o%03d", j), 0, StatusAlive))
		}
		r.updateMember(epoch, member("x", 1, StatusAlive))
		r.linkUp(epoch, peer("x", 1), true)
		r.tick(epoch, 0)
		r.rand = rand.New(rand.NewPCG(1, uint64(i)))
		r.updateMember(epoch, member("x", 1, StatusFailed))
		soon += len(r.tick(epoch.Add(r.timing.Redial), 0))
	}
	if soon == 0 || soon > 3*healers {
		t.Errorf("%d of %d nodes join within %s", soon, n, testRoster("m", 5).timing.Redial)
	}
}

// A node that has just started in a large cluster also delays failure reports.
func TestRosterDelaysFailuresDuringWarmup(t *testing.T) {
	for _, c := range []struct {
		members int
		age     time.Duration
		want    []string
	}{
		{overlay.MaxComplete + 1, liveness.WarmupPeriod - time.Second, []string{"x suspect 1"}},
		{overlay.MaxComplete + 1, liveness.WarmupPeriod, []string{"x failed 1"}},
		{overlay.MaxComplete, 0, []string{"x failed 1"}},
	} {
		r := testRoster("m", uint64(crdt.NewInc(epoch.UnixMilli(), 1)))
		r.setWant(nil)
		now := epoch.Add(c.age)
		r.updateMember(now, member("x", 1, StatusAlive))
		for i := range c.members - 2 { // besides m and x
			r.updateMember(now, member(fmt.Sprint("n", i), 1, StatusAlive))
		}
		r.tick(now, 0)
		drain(r)
		r.updateMember(now, member("x", 1, StatusFailed))
		expect(t, fmt.Sprintf("%d members, after %s", c.members, c.age), drain(r), c.want)
		now = now.Add(liveness.MaxFailureDelay)
		r.tick(now, 0)
		if last := drain(r); c.want[0] != "x failed 1" {
			expect(t, "later", last, []string{"x failed 1"})
		}
	}
}

// Neither a pause between late timers nor a long overload makes a node suspect members again,
// except for a neighbor that it cannot dial.
func TestLongOverload(t *testing.T) {
	r := largeRoster(3)
	r.setWant([]string{"n1"})
	now := epoch
	ignoresProbe := func(name string) bool { return r.local(now).IgnoresProbe(r.failedDials(name)) }
	for ; now.Before(epoch.Add(2 * time.Minute)); now = now.Add(time.Second) {
		if now.Sub(epoch) < time.Minute+10*time.Second || now.Second()%5 == 0 {
			r.monitor.TimerFired(now.Add(-liveness.LateThreshold), now)
		}
		r.tick(now, 9)
		if !ignoresProbe("n1") || !ignoresProbe("n2") || !r.local(now).DelaysFailures() {
			t.Fatalf("failure detection resumed after %v", now.Sub(epoch))
		}
	}
	for range liveness.LostAfterDials {
		r.dialed(now, "n1", false)
	}
	if ignoresProbe("n1") || !ignoresProbe("n2") {
		t.Errorf("ignores probes of the lost neighbor: %v; of another member: %v", ignoresProbe("n1"), ignoresProbe("n2"))
	}
	now = now.Add(liveness.RecoveryPeriod)
	if r.tick(now, 9); r.local(now).Starved {
		t.Error("failure detection is still suspended after the overload")
	}
}

// A member that failed before this node started is not given time to refute.
func TestAbsentMemberIsFailedAtStarvedNode(t *testing.T) {
	r := testRoster("m", 5)
	r.monitor.TimerFired(epoch.Add(-time.Second), epoch)
	r.addFailed(epoch, member("a", 1, StatusAlive), 20*time.Hour)
	if got := r.view(r.records["a"]).Status; got != StatusFailed {
		t.Errorf("got %v, want failed", got)
	}
}
