package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

var epoch = time.Unix(1_700_000_000, 0)

func TestOverloadInSmallCluster(t *testing.T) {
	var l Monitor
	at := func(d time.Duration) time.Time { return epoch.Add(d) }
	check := func(d time.Duration, want bool) {
		t.Helper()
		if got := l.Local(at(d), 0).Starved(); got != want {
			t.Errorf("overloaded after %v = %v", d, got)
		}
	}
	check(0, false)
	l.TimerFired(at(0), at(LateThreshold-1))
	check(LateThreshold, false)
	l.TimerFired(at(time.Second-LateThreshold), at(time.Second))
	check(time.Second, true)
	l.TimerFired(at(2*time.Second), at(2*time.Second)) // one punctual timer does not end the overload
	check(2*time.Second, true)
	check(time.Second+RecoveryPeriod, false)

	// A permanently slow node resumes failure detection after MaxOverloadPeriod. The
	// limit resets once its timers are punctual again.
	for d := 10 * time.Second; d < 10*time.Second+2*MaxOverloadPeriod; d += time.Second {
		l.TimerFired(at(d-LateThreshold), at(d))
		check(d, d < 10*time.Second+MaxOverloadPeriod)
	}
	l.TimerFired(at(time.Hour), at(time.Hour+LateThreshold))
	check(time.Hour+LateThreshold, true)
}

func TestHealthInLargeCluster(t *testing.T) {
	m := Monitor{Members: overlay.MaxComplete + 1}
	const lastLate = WarmupPeriod + 2*MaxOverloadPeriod
	for d := time.Duration(0); d <= lastLate+LargeRecoveryPeriod; d += 5 * time.Second {
		now, want := epoch.Add(d), Healthy
		if d >= WarmupPeriod && d <= lastLate {
			m.TimerFired(now.Add(-LateThreshold), now)
		}
		switch {
		case d < WarmupPeriod:
			want = WarmingUp
		case d < WarmupPeriod+MaxOverloadPeriod:
			want = Overloaded
		case d < lastLate+LargeRecoveryPeriod:
			want = Saturated
		}
		if got := m.Local(now, d); got != (Local{true, want}) {
			t.Errorf("after %v: got %+v, want health %d", d, got, want)
		}
	}
}

// A cluster is large exactly if its topology is sparse.
func TestLargeMatchesTopology(t *testing.T) {
	var members []overlay.Member
	for n := 1; n <= 2*overlay.MaxComplete; n++ {
		members = append(members, overlay.Member{Name: fmt.Sprint("n", n)})
		_, complete := overlay.New(members).Among("n1", func(string) bool { return true })
		m := Monitor{Members: n}
		if large := m.Local(epoch, 0).Large; large == complete {
			t.Errorf("%d members: large = %v, full mesh = %v", n, large, complete)
		}
	}
}

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		evidence Evidence
		want     Verdict
	}{
		{Evidence{Restarted: true, SaidBye: true}, Verdict{Unknown, BySWIM}},
		{Evidence{SWIM: Reaped, Restarted: true}, Verdict{Reaped, BySWIM}},
		{Evidence{SWIM: Alive, Removed: true, Delayed: true}, Verdict{Alive, BySWIM}},
		{Evidence{SWIM: Alive, Unlinked: true}, Verdict{Suspect, Unlinked}},
		{Evidence{SWIM: Alive, Unlinked: true, SaidBye: true}, Verdict{Left, SaidBye}},
		{Evidence{SWIM: Alive, Unlinked: true, Stopped: true}, Verdict{Suspect, Stopped}},
		{Evidence{SWIM: Failed, Stopped: true}, Verdict{Failed, BySWIM}},
		{Evidence{SWIM: Left, LinkActive: true}, Verdict{Left, BySWIM}},
		{Evidence{SWIM: Failed, Unlinked: true}, Verdict{Failed, BySWIM}},
		{Evidence{SWIM: Failed, Delayed: true}, Verdict{Suspect, Delayed}},
		{Evidence{SWIM: Failed, Delayed: true, Removed: true}, Verdict{Left, Removed}},
		{Evidence{SWIM: Failed, LinkActive: true, Removed: true}, Verdict{Suspect, LinkActive}},
		{Evidence{SWIM: Failed, LinkActive: true, SaidBye: true}, Verdict{Left, SaidBye}},
		{Evidence{SWIM: Failed, SaidBye: true, Restarted: true}, Verdict{Alive, Restarted}},
	} {
		if got := Judge(c.evidence); got != c.want {
			t.Errorf("%+v: got %v, want %v", c.evidence, got, c.want)
		}
	}
}
