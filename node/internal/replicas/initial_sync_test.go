package replicas

import (
	"testing"
	"time"
)

// The wait for replicas without a link restarts when one returns, but not when one joins.
func TestStalledFor(t *testing.T) {
	s, start := newInitialSync(), time.Unix(1_800_000_000, 0)
	for second, step := range []struct {
		others replicaCount
		want   time.Duration
	}{
		{replicaCount{}, 0},
		{replicaCount{complete: true, unlinked: []string{"a"}, failed: []string{"b"}}, 0}, // the members became known
		{replicaCount{complete: true, unlinked: []string{"a", "new"}, failed: []string{"b"}}, time.Second},
		{replicaCount{complete: true, unlinked: []string{"a", "b", "new"}}, 0},
		{replicaCount{complete: true, unlinked: []string{"a", "b", "new", "newer"}}, time.Second},
	} {
		if got := s.stalledFor(start.Add(time.Duration(second)*time.Second), true, step.others); got != step.want {
			t.Errorf("second %d: stalled for %v, want %v", second, got, step.want)
		}
	}
}
