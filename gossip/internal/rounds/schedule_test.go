package rounds

import (
	"math/rand/v2"
	"testing"
	"time"
)

const second = int64(time.Second)

func TestRequestKeepsBackoff(t *testing.T) {
	var s Schedule
	random := rand.New(rand.NewPCG(1, 2))
	for _, least := range []int64{minBackoff, 2 * minBackoff, 4 * minBackoff} {
		s.Begin()
		s.Fail(0, random)
		s.Request(Graft, 0)
		s.Advance(0)
		if why, at := s.Need(); why != Retry || at < least || at > least*3/2 {
			t.Fatalf("need %d at %v, want a retry after %v", why, time.Duration(at), time.Duration(least))
		}
	}
	s.Request(Operator, 0)
	if !s.Due(0) {
		t.Error("the operator has to wait")
	}
}

func TestOnlyFinishedRoundCatchesUp(t *testing.T) {
	var s Schedule
	s.FallBehind(0)
	s.Begin()
	if s.IsBehind() {
		t.Error("the link is behind during its round")
	}
	s.Refuse(second)
	if !s.IsBehind() {
		t.Error("a refused round has caught up")
	}
	s.Begin()
	s.Finish(second)
	s.Begin()
	s.Refuse(2 * second)
	if s.IsBehind() {
		t.Error("the link is behind after a finished round")
	}
}

func TestCooldownGrowsUntilReplicasStayEqual(t *testing.T) {
	var s Schedule
	var now int64
	finish := func(want int64) {
		t.Helper()
		s.Finish(now)
		if s.Cooled(now+want-1) || !s.Cooled(now+want) {
			t.Fatalf("the cooldown is not %v", time.Duration(want))
		}
		now += want
	}
	for _, want := range []int64{2, 4, 8, 16, 30, 30} {
		finish(want * second)
		s.Converged(now)
	}
	s.Hasten(now)
	finish(2 * ShortCooldown)
	now += 2 * ShortCooldown
	s.Converged(now)
	finish(MinCooldown)
}

func TestSummaryEndsCheck(t *testing.T) {
	var s Schedule
	s.Request(Start, 0)
	s.Check(9 * second)
	if s.Due(second) {
		t.Error("the round is due during the check")
	}
	s.Checked(second)
	if !s.Due(second) {
		t.Error("the round is not due after the check")
	}
	s.Postpone(9 * second)
	s.Checked(2 * second)
	if s.Due(2 * second) {
		t.Error("a summary has ended a delay that was no check")
	}
}
