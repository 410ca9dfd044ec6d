package knowledge

import (
	"testing"
	"time"
)

// The wait for replicas without a link restarts when one returns, but not when one joins.
func TestStallDuration(t *testing.T) {
	var s stall
	start := time.Unix(1_800_000_000, 0)
	for second, step := range []struct {
		others Census
		want   time.Duration
	}{
		{Census{}, 0},
		{Census{Complete: true, Unlinked: []string{"a"}, Failed: []string{"b"}}, 0}, // the members became known
		{Census{Complete: true, Unlinked: []string{"a", "new"}, Failed: []string{"b"}}, time.Second},
		{Census{Complete: true, Unlinked: []string{"a", "b", "new"}}, 0},
		{Census{Complete: true, Unlinked: []string{"a", "b", "new", "newer"}}, time.Second},
	} {
		if got, _ := s.observe(start.Add(time.Duration(second)*time.Second), step.others); got != step.want {
			t.Errorf("second %d: stalled for %v, want %v", second, got, step.want)
		}
	}
}

// In a large cluster, most members have no link to a given node. After a power cut, it must give
// them time to pass on what they have, and then stop waiting.
func TestVerifiedWithUnlinkedMembers(t *testing.T) {
	r, start := Existing(System, NotSynced), time.Unix(1_800_000_000, 0)
	o := Observation{
		Links: Links{Count: 1, Matched: true, CaughtUp: true, Exhausted: true, Pooled: true}, Members: Known,
		Census: func() Census { return Census{Complete: true, Linked: 1, Unlinked: []string{"far"}} },
	}
	for d := time.Duration(0); d <= stallTimeout; d += time.Second {
		r.Step(start.Add(d), o)
		if s := r.Status(); s.Verified != (d == stallTimeout) || s.State == Synced != (d >= mergeGrace) {
			t.Fatalf("after %v: %+v", d, s)
		}
	}
}

// Withdrawing the verification would discard the match with the peer, and an idle peer has no
// reason to send another summary.
func TestRegainingContactKeepsVerification(t *testing.T) {
	r := Existing(System, CutOff)
	r.Step(time.Now(), Observation{Links: Links{Count: 1, Matched: true, CaughtUp: true, Current: true, Verified: true}})
	if r.Reset(NotSynced); !r.Status().Verified {
		t.Error("the replica is unverified after its node has regained contact")
	}
	if r.Reset(CutOff); r.Status().Verified {
		t.Error("the replica is verified after its node was cut off")
	}
}
