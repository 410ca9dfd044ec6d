package sim

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// Random swarm schedules converge to the state that the ledger expects, and the same
// seed gives the same trace.
func TestSwarms(t *testing.T) {
	from := firstSeed(t)
	for seed := from; seed < from+tier.Size[uint64](5, 20); seed++ {
		a, err := RandomSwarm(seed, 12).Run()
		must(t, err)
		if seed%5 > 0 {
			continue
		}
		b, err := RandomSwarm(seed, 12).Run()
		must(t, err)
		if a.TraceHash() != b.TraceHash() || a.Events != b.Events {
			t.Fatalf("seed %d: trace %x with %d events, then %x with %d", seed, a.TraceHash(), a.Events, b.TraceHash(), b.Events)
		}
	}
}
