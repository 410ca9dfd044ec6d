package incarnation

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func TestOrphans(t *testing.T) {
	s, start := make(orphans), time.Unix(1_800_000_000, 0)
	for _, step := range []struct {
		after   time.Duration
		unknown []crdt.Inc
		want    []crdt.Inc
	}{
		{0, []crdt.Inc{1, 2}, nil},
		{59 * time.Minute, []crdt.Inc{1, 2}, nil},
		{60 * time.Minute, []crdt.Inc{1, 3, 2}, []crdt.Inc{1, 2}},
		{61 * time.Minute, []crdt.Inc{2, 3}, []crdt.Inc{2}}, // 1 was closed; 2 is returned until it is closed too
		{90 * time.Minute, nil, nil},                        // membership has reported 3
		{121 * time.Minute, []crdt.Inc{3}, nil},             // 3 is an orphan again, with a new timer
		{181 * time.Minute, []crdt.Inc{3}, []crdt.Inc{3}},
	} {
		unknown := make(map[crdt.Inc]bool)
		for _, inc := range step.unknown {
			unknown[inc] = true
		}
		if got := s.step(start.Add(step.after), unknown, time.Hour); !slices.Equal(got, step.want) {
			t.Errorf("after %v: expired %v, want %v", step.after, got, step.want)
		}
	}
}
