package mesh

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

// peers returns the sorted names of the node's linked peers.
func (n *node) peers() []string {
	n.Mesh.mu.Lock()
	defer n.Mesh.mu.Unlock()
	var names []string
	for name := range n.byName {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// A link closes only once neither side wants it, which makes neither suspect. It
// reopens when one side wants it again.
func TestWantedLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, _ := c.startTrio(nil)

		a.Want([]string{"d", "unknown"}) // b still wants a
		b.Want([]string{"d", "a"})
		a.until("b's wish", waitTimeout, func() bool { return slices.Equal(a.peers(), []string{"b", "d"}) })
		b.Want([]string{"d"})
		a.until("no link", waitTimeout, func() bool { return slices.Equal(a.peers(), []string{"d"}) })
		b.until("no link", waitTimeout, func() bool { return slices.Equal(b.peers(), []string{"d"}) })
		if a.Stats().LinksSurplus+b.Stats().LinksSurplus == 0 {
			t.Error("LinksSurplus was not incremented on either side")
		}
		// Wait longer than it takes to become suspect.
		time.Sleep(liveness.SuspectAfter + 5*controlTick)
		for _, n := range []*node{a, b} {
			for _, m := range n.Members() {
				if m.Status != StatusAlive {
					t.Errorf("%s: %v", n.self.name, m)
				}
			}
		}
		b.Want([]string{"a"}) // only the node with the higher name wants the link
		a.linked(waitTimeout, "b")
		b.linked(waitTimeout, "a")
	})
}

// At MaxLinks, new links are refused unless an unwanted one can be evicted. A refused
// peer is still a live member.
func TestMaxLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, func(c *Config) { c.MaxLinks = 2 })
		b := c.start("b", 12, nil, a.Addr())
		d := c.start("d", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d)
		e := c.start("e", 14, nil, a.Addr())
		e.sees(waitTimeout, StatusAlive, "a", "b", "d")
		a.sees(waitTimeout, StatusAlive, "e")
		e.linked(waitTimeout, "b", "d")
		e.until("refusals", waitTimeout, func() bool { return a.Stats().LinksFull > 0 })
		if got := a.peers(); len(got) != 2 || slices.Contains(got, "e") {
			t.Errorf("links to %v", got)
		}
		time.Sleep(liveness.SuspectAfter + 5*controlTick)
		for _, n := range []*node{a, e} {
			for _, m := range n.Members() {
				if m.Status != StatusAlive {
					t.Errorf("%s: a full peer is %v", n.self.name, m)
				}
			}
		}
		d.Want([]string{"b", "e"})
		a.Want([]string{"b", "e"})
		a.until("links to b and e alone", waitTimeout, func() bool { // the link to d is evicted, long before LinkSurplus
			return slices.Equal(a.peers(), []string{"b", "e"})
		})
	})
}

func TestRosterSurplus(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	r.setWant(nil)
	ten := r.timing.LinkSurplus
	expect(t, "the peer wants it", kinds(r.tick(epoch.Add(time.Hour), 9)), nil)
	r.setPeerWants("a", false)
	now := epoch.Add(2 * time.Hour)
	expect(t, "from now on", kinds(r.tick(now, 9)), nil)
	expect(t, "not yet", kinds(r.tick(now.Add(ten-1), 9)), nil)
	r.setWant([]string{"a"})
	expect(t, "wanted again", kinds(r.tick(now.Add(ten), 9)), nil)
	r.setWant(nil)
	now = now.Add(ten)
	expect(t, "the timer restarts", kinds(r.tick(now, 9)), nil)
	r.updateMember(now, member("a", 1, StatusFailed))
	r.records["a"].nextJoin = now.Add(time.Hour)
	expect(t, "kept while the peer is failed", kinds(r.tick(now.Add(ten), 9)), nil)
	r.updateMember(now, member("a", 1, StatusAlive))
	now = now.Add(ten)
	r.tick(now, 9)
	expect(t, "unwanted by both sides", kinds(r.tick(now.Add(ten), 9)), []string{"surplus "})
	drain(r)
	r.linkDown(now, "a")
	expect(t, "no dial", kinds(r.tick(now.Add(time.Hour), 9)), nil)
	expect(t, "not suspect", drain(r), nil)
	now = now.Add(time.Hour)
	r.setWant([]string{"a"})
	r.tick(now, 9)
	expect(t, "wanted again", kinds(r.tick(now.Add(higherNameDelay), 9)), []string{"dial a:1"})
	r.dialed(now.Add(higherNameDelay), "a", false)
	r.tick(now.Add(higherNameDelay), 9)
	expect(t, "suspect a second later", drain(r), []string{"a suspect 1"})
	r.setWant(nil)
	r.tick(now.Add(higherNameDelay), 9)
	expect(t, "not wanted, not suspect", drain(r), []string{"a alive 1"})
}

// An unwanted link stays open until serf knows the process at its other end, because it
// is the only source of that process's state.
func TestRosterKeepsLinkToUnknownProcess(t *testing.T) {
	r := testRoster("m", 5)
	r.setWant(nil)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 2), true)
	r.setPeerWants("a", false)
	rec := r.records["a"]
	if !r.needsLink(rec) || !r.unwantedSince(epoch, rec).IsZero() {
		t.Error("the link is unwanted before serf knows the process")
	}
	r.updateMember(epoch, member("a", 2, StatusAlive))
	if r.needsLink(rec) || r.unwantedSince(epoch, rec).IsZero() {
		t.Error("the link is still needed after serf knows the process")
	}
}

// In a partitioned cluster of thousands, a node dials failed members at a bounded rate,
// and eventually dials each of them.
func TestRosterRateLimitsHealing(t *testing.T) {
	n := scaled(100, 1000, 10_000)
	for _, tc := range []struct{ alive, failed int }{{0, n - 1}, {n / 2, n / 2}, {n - 2, 1}, {200, 3}, {3, 31}} {
		t.Run(fmt.Sprint(tc.alive, " alive ", tc.failed, " failed"), func(t *testing.T) {
			r := testRoster("m", 5)
			r.setWant(nil)
			for i := range tc.alive {
				r.updateMember(epoch, member(fmt.Sprintf("a%05d", i), 1, StatusAlive))
			}
			r.tick(epoch, 256)
			for i := range tc.failed {
				name := fmt.Sprintf("f%05d", i)
				r.updateMember(epoch, member(name, 1, StatusAlive))
				r.updateMember(epoch, member(name, 1, StatusFailed))
			}
			dialed := make(map[string]int)
			total := 0
			// Each member is dialed within two rounds: one for its own delay, and one
			// for the rate limiter if all are due at once.
			round := r.timing.Redial * time.Duration(max(1, tc.alive/healers, tc.failed/healers)+1)
			length := 3 * round
			step := min(max(controlTick, round/600), r.timing.Redial/2)
			for now := epoch; now.Before(epoch.Add(length)); now = now.Add(step) {
				n := 0
				for _, a := range r.tick(now, 256) {
					n++
					dialed[a.name]++
					r.dialed(now, a.name, false)
				}
				if n > healers+1 {
					t.Fatalf("%d dials at once", n)
				}
				total += n
			}
			if most := int(length/(r.timing.Redial/healers)) + healers; total > most {
				t.Errorf("%d dials in %v, at most %d", total, length, most)
			}
			if len(dialed) != tc.failed {
				t.Errorf("%d of %d were ever dialed in %v", len(dialed), tc.failed, length)
			}
			// All nodes together must dial a dead member no more often than healers
			// nodes would.
			if tc.alive > healers {
				each := float64(total) / float64(tc.failed) / length.Seconds() * float64(tc.alive+1)
				if limit := 1.5 * healers / r.timing.Redial.Seconds(); each > limit {
					t.Errorf("a dead member gets %.1f dials/s, want at most %.1f", each, limit)
				}
			}
		})
	}
}

func TestRosterForceLeave(t *testing.T) {
	r := testRoster("m", 5)
	r.setWant(nil)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.updateMember(epoch, member("b", 1, StatusAlive))
	for name, want := range map[string]error{"m": ErrAlive, "a": ErrAlive, "x": ErrUnknownMember} {
		if _, err := r.forceLeave(name); !errors.Is(err, want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	r.updateMember(epoch, member("a", 1, StatusFailed))
	drain(r)
	rem, err := r.forceLeave("a")
	if err != nil || rem != (removal{name: "a", inc: 1}) {
		t.Errorf("got %v, %v", rem, err)
	}
	expect(t, "left", drain(r), []string{"a left 1"})
	expect(t, "not dialed", kinds(r.tick(epoch.Add(time.Hour), 9)), nil)
	if rem, err := r.forceLeave("a"); err != nil || rem != (removal{}) {
		t.Errorf("again: %v, %v", rem, err)
	}
	if r.applyRemoval(removal{name: "a", inc: 1}) || r.applyRemoval(removal{name: "y", inc: 1}) {
		t.Error("a duplicate or unknown removal was reported as new")
	}
	// A peer's removal of a member that is alive here takes effect once that member
	// fails.
	if !r.applyRemoval(removal{name: "b", inc: 1}) {
		t.Error("the removal was ignored")
	}
	expect(t, "alive here", drain(r), nil)
	r.updateMember(epoch, member("b", 1, StatusFailed))
	expect(t, "failed here, too", drain(r), []string{"b left 1"})
	// The member comes back, which cancels the removal.
	r.updateMember(epoch, member("b", 1, StatusAlive))
	expect(t, "back", drain(r), []string{"b alive 1"})
	r.updateMember(epoch, member("b", 1, StatusFailed))
	expect(t, "fails again", drain(r), []string{"b failed 1"})
	// Removing a member that was reaped while failed stops it from being redialed.
	r.updateMember(epoch, member("b", 1, StatusReaped))
	drain(r)
	if rem, err := r.forceLeave("b"); err != nil || rem != (removal{}) || len(r.former) != 0 {
		t.Errorf("a former member: %v, %v, %v", rem, err, r.former)
	}
	// A removal of an older incarnation is ignored.
	r.updateMember(epoch, member("c", 3, StatusFailed))
	if r.applyRemoval(removal{name: "c", inc: 2}) {
		t.Error("a removal of an older incarnation was applied")
	}
}

// A member that SWIM declares failed is reported as suspect while its link is active,
// and as failed while the link is quiet or closed.
func TestRosterLiveLinkOverridesFailure(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	drain(r)
	r.checkLinkLiveness(epoch, "a", epoch)
	r.updateMember(epoch, member("a", 1, StatusFailed))
	expect(t, "speaks", drain(r), []string{"a suspect 1"})
	if got := r.failedWithLink(); !slices.Equal(got, []string{"a"}) {
		t.Errorf("failedWithLink() = %v", got)
	}
	// Push/pulls with the member are retried with exponential backoff.
	joins, last, pause := 0, epoch, time.Duration(0)
	for now := epoch; now.Before(epoch.Add(10 * time.Minute)); now = now.Add(controlTick) {
		for _, k := range kinds(r.tick(now, 9)) {
			if k == "join a:1" {
				joins, pause, last = joins+1, now.Sub(last), now
			}
		}
	}
	if joins < 10 || joins > 25 || pause > maxFailedJoinBackoff+controlTick || pause < maxFailedJoinBackoff/2 {
		t.Errorf("%d joins, the last after %v", joins, pause)
	}
	now := epoch.Add(10 * time.Minute)
	r.checkLinkLiveness(now, "a", now.Add(-r.timing.linkQuiet()))
	expect(t, "link still active", drain(r), nil)
	r.checkLinkLiveness(now, "a", now.Add(-r.timing.linkQuiet()-1))
	expect(t, "silent", drain(r), []string{"a failed 1"})
	expect(t, "a silent link is still checked", r.failedWithLink(), []string{"a"})
	r.checkLinkLiveness(now, "a", now)
	expect(t, "traffic after the silence", drain(r), []string{"a suspect 1"})
	r.checkLinkLiveness(now, "a", now.Add(-r.timing.linkQuiet()-1))
	expect(t, "silent again", drain(r), []string{"a failed 1"})
	r.linkUp(now, peer("a", 1), false)
	expect(t, "a new link", drain(r), []string{"a suspect 1"})
	r.linkDown(now, "a")
	expect(t, "none", drain(r), []string{"a failed 1"})
}
