package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

var epoch = time.Unix(1_700_000_000, 0)

func TestStarvation(t *testing.T) {
	var m Monitor
	for _, step := range []struct {
		at, delay time.Duration
		want      bool
	}{
		{0, LateThreshold - 1, false},
		{time.Second, LateThreshold, true},
		{time.Second + hiccupPeriod, 0, false},
		{8 * time.Second, LateThreshold, true},
		{9 * time.Second, LateThreshold, true},
		{8*time.Second + RecoveryPeriod, 0, true}, // one punctual timer does not end it
		{9*time.Second + RecoveryPeriod, 0, false},
	} {
		now := epoch.Add(step.at)
		m.TimerFired(now.Add(-step.delay), now)
		if got := m.Local(now, 0).Starved; got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}

func TestIsolation(t *testing.T) {
	const large = overlay.MaxComplete + 1
	for _, c := range []struct {
		members       int
		starved, want bool
	}{
		{3, false, true},
		{3, true, false},
		{large, false, true},
		{large, true, false},
	} {
		m := Monitor{Members: c.members}
		isolated := func(at time.Duration, linkless bool) bool {
			now := epoch.Add(at)
			if c.starved {
				m.TimerFired(now.Add(-LateThreshold), now)
			}
			m.NoteLinks(now, linkless)
			return m.Local(now, 0).Isolated
		}
		if isolated(0, true) || isolated(IsolatedAfter-1, true) {
			t.Errorf("%+v: isolated too early", c)
		}
		if got := isolated(IsolatedAfter, true); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
		if isolated(2*IsolatedAfter, false) || isolated(3*IsolatedAfter, true) {
			t.Errorf("%+v: isolated although it has just had a link", c)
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
		{Evidence{SWIM: Alive, Unlinked: true, Isolated: true}, Verdict{Failed, Isolated}},
		{Evidence{SWIM: Alive, Isolated: true, Removed: true}, Verdict{Left, Removed}},
		{Evidence{SWIM: Alive, Isolated: true, Restarted: true}, Verdict{Alive, Restarted}},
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
