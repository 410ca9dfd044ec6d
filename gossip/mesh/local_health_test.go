package mesh

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

func TestLocalHealth(t *testing.T) {
	var l localHealth
	at := func(d time.Duration) time.Time { return epoch.Add(d) }
	check := func(d time.Duration, want bool) {
		t.Helper()
		if got := l.overloaded(at(d)); got != want {
			t.Errorf("overloaded after %v = %v", d, got)
		}
	}
	check(0, false)
	l.fired(at(0), at(lateThreshold-1))
	check(lateThreshold, false)
	l.fired(at(time.Second-lateThreshold), at(time.Second))
	check(time.Second, true)
	l.fired(at(2*time.Second), at(2*time.Second)) // one punctual timer does not end the overload
	check(2*time.Second, true)
	check(time.Second+recoveryPeriod, false)

	// A permanently slow node resumes failure detection after maxOverloadPeriod. The
	// limit resets once its timers are punctual again.
	for d := 10 * time.Second; d < 10*time.Second+2*maxOverloadPeriod; d += time.Second {
		l.fired(at(d-lateThreshold), at(d))
		check(d, d < 10*time.Second+maxOverloadPeriod)
	}
	l.fired(at(time.Hour), at(time.Hour+lateThreshold))
	check(time.Hour+lateThreshold, true)
}

// An overloaded node suspects no peer, but still dials them.
func TestRosterSuspectsNoPeerWhileOverloaded(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("x", 1, StatusAlive))
	drain(r)
	r.health.fired(epoch.Add(-lateThreshold), epoch)
	expect(t, "late", kinds(r.tick(epoch, 9)), []string{"dial x:1"})
	r.dialed(epoch, "x", false)
	now := epoch
	for ; now.Before(epoch.Add(30 * time.Second)); now = now.Add(controlTick) {
		r.health.fired(now.Add(-lateThreshold), now)
		r.tick(now, 9)
	}
	expect(t, "overloaded for a long time", drain(r), nil)
	now = now.Add(recoveryPeriod)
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

// An overloaded node postpones joins that gossip makes unnecessary, except for its very
// first member.
func TestRosterDelaysJoinsWhileOverloaded(t *testing.T) {
	r := testRoster("m", 5)
	late := func(now time.Time) []string {
		r.health.fired(now.Add(-lateThreshold), now)
		return kinds(r.tick(now, 9))
	}
	r.linkUp(epoch, peer("first", 1), true)
	expect(t, "the first", late(epoch), []string{"join first:1"})
	r.updateMember(epoch, member("first", 1, StatusAlive))
	late(epoch)
	r.linkUp(epoch, peer("next", 1), false)
	expect(t, "the next", late(epoch.Add(10*time.Second)), nil)
	expect(t, "recovered", kinds(r.tick(epoch.Add(10*time.Second+recoveryPeriod), 9)), []string{"join next:1"})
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

// An overloaded node still sends pings, which carry updates and suspicions, but returns
// errOverloaded for them. memberlist does not count a probe as failed after an error
// that is not a network error.
func TestOverloadedTransport(t *testing.T) {
	var count counters
	tr, err := newTransport(systemNetwork{}, "127.0.0.1:0", &count, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Shutdown()
	to, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()
	const ack = 2
	for _, c := range []struct {
		name   string
		packet []byte
		late   bool
		want   error
		sent   bool
	}{
		{"ping, healthy", []byte{pingMessage, 1}, false, nil, true},
		{"nack, healthy", []byte{nackMessage, 1}, false, nil, true},
		{"ping", []byte{pingMessage, 1}, true, errOverloaded, true},
		{"ping with CRC", []byte{crcMessage, 1, 2, 3, 4, pingMessage, 1}, true, errOverloaded, true},
		{"ping with updates", []byte{compoundMessage, 2, 0, 2, 0, 1, pingMessage, 1, ack}, true, errOverloaded, true},
		{"nack", []byte{nackMessage, 1}, true, errOverloaded, false},
		{"answer", []byte{ack, 1}, true, nil, true},
		{"ack with updates", []byte{compoundMessage, 2, 0, 2, 0, 1, ack, 1, pingMessage}, true, nil, true},
		{"damaged", []byte{compoundMessage, 200, 0}, true, nil, true},
	} {
		tr.overloaded.Store(c.late)
		if _, err := tr.WriteTo(c.packet, to.LocalAddr().String()); err != c.want {
			t.Errorf("%s: %v", c.name, err)
		}
		if !c.sent {
			continue
		}
		buf := make([]byte, 100)
		to.SetReadDeadline(time.Now().Add(time.Minute))
		if n, _, err := to.ReadFrom(buf); err != nil || !bytes.Equal(buf[:n], c.packet) {
			t.Errorf("%s: got % x, %v", c.name, buf[:n], err)
		}
	}
	if n := count.stats().PingsVoid; n != 3 {
		t.Errorf("%d pings counted", n)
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
	late := func(now time.Time) { r.health.fired(now.Add(-lateThreshold), now) }
	late(epoch)
	r.updateMember(epoch, member("back", 1, StatusFailed))
	r.updateMember(epoch, member("dead", 1, StatusFailed))
	expect(t, "late", drain(r), []string{"back suspect 1", "dead suspect 1"})
	now := epoch
	for ; now.Before(epoch.Add(maxFailureDelay)); now = now.Add(time.Second) {
		late(now)
		expect(t, "within maxFailureDelay", kinds(r.tick(now, 9)), nil)
	}
	r.updateMember(now, member("back", 1, StatusAlive))
	late(now)
	r.tick(now, 9)
	expect(t, "after maxFailureDelay", drain(r), []string{"back alive 1", "dead failed 1"})
	r.updateMember(now, member("back", 1, StatusFailed))
	now = now.Add(recoveryPeriod)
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
		{overlay.MaxComplete + 1, warmupPeriod - time.Second, []string{"x suspect 1"}},
		{overlay.MaxComplete + 1, warmupPeriod, []string{"x failed 1"}},
		{overlay.MaxComplete, 0, []string{"x failed 1"}},
	} {
		r := testRoster("m", uint64(crdt.NewInc(epoch.UnixMilli(), 1)))
		r.setWant(nil)
		now := epoch.Add(c.age)
		r.updateMember(now, member("x", 1, StatusAlive))
		for i := range c.members - 1 {
			r.updateMember(now, member(fmt.Sprint("n", i), 1, StatusAlive))
		}
		r.tick(now, 0)
		drain(r)
		r.updateMember(now, member("x", 1, StatusFailed))
		expect(t, fmt.Sprintf("%d members, after %s", c.members, c.age), drain(r), c.want)
		now = now.Add(maxFailureDelay)
		r.tick(now, 0)
		if last := drain(r); c.want[0] != "x failed 1" {
			expect(t, "later", last, []string{"x failed 1"})
		}
	}
}

// In a large cluster, neither a pause between late timers nor a long overload makes a node
// suspect members again, except for a neighbor that it cannot dial.
func TestOverloadInLargeCluster(t *testing.T) {
	r := largeRoster(overlay.MaxComplete + 1)
	r.setWant([]string{"n1"})
	tr := &transport{isLost: r.isLost}
	now := epoch
	for ; now.Before(epoch.Add(2 * maxOverloadPeriod)); now = now.Add(time.Second) {
		if now.Sub(epoch) < maxOverloadPeriod+10*time.Second || now.Second()%5 == 0 {
			r.health.fired(now.Add(-lateThreshold), now)
		}
		r.tick(now, 9)
		tr.overloaded.Store(r.suspendsProbes(now))
		if !tr.ignoresProbe("n1") || !tr.ignoresProbe("n2") || !r.distrustsFailures(now) {
			t.Fatalf("failure detection resumed after %v", now.Sub(epoch))
		}
	}
	for range lostAfterDials {
		r.dialed(now, "n1", false)
	}
	if tr.ignoresProbe("n1") || !tr.ignoresProbe("n2") {
		t.Errorf("ignores probes of the lost neighbor: %v; of another member: %v", tr.ignoresProbe("n1"), tr.ignoresProbe("n2"))
	}
	now = now.Add(sheddingPeriod)
	if r.tick(now, 9); r.suspendsProbes(now) {
		t.Error("failure detection is still suspended after the overload")
	}
}
