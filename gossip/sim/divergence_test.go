package sim

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// The faults of a random schedule are repaired automatically, and never raise a
// divergence alarm.
func TestRandomSchedulesRaiseNoAlarm(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+tier.Size[uint64](10, 50); seed++ {
		s, err := Random(seed).Run()
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range s.nodes {
			if got := n.rep.Stats().DivergenceAlarms; got > 0 {
				t.Fatalf("%s raised %d alarms\nreproduce: go test ./gossip/sim -run RaiseNoAlarm -seed %d", n.self, got, seed)
			}
		}
	}
}
