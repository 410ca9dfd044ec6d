package gossip

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/internal/outbox"
)

// A link stalls during random overwrites of many keys and then drains. Both the spans
// covered by coalesced ops and the resulting gaps in the receiver's clock must stay
// bounded.
func TestStalledLinkDrainsFast(t *testing.T) {
	const keys, puts = 20_000, 160_000
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	pump(t, start, a, b)
	rng := a.cfg.Rand
	for range puts {
		mustPut(t, a, start, fmt.Sprintf("key-%d", rng.IntN(keys)))
		a.Changes().Reset()
		if a.links["b"].ops.Exceeds(math.MaxInt, math.MaxInt) {
			t.Fatal("the queued ops cover too many spans")
		}
	}
	if a.Stats().Overflows == 0 {
		t.Fatal("no overflow")
	}
	islands, slowest, began := 0, time.Duration(0), time.Now()
	now := start
	for range 1000 {
		for _, way := range [][2]*Replicator{{a, b}, {b, a}} {
			for {
				frame, ok := way[0].NextFrame(now, way[1].cfg.Self, nil, 64<<10)
				if !ok {
					break
				}
				at := time.Now()
				mustStep(t, way[1], now, way[0].cfg.Self, frame)
				slowest = max(slowest, time.Since(at))
				islands = max(islands, len(b.Replica().Clock().Entry(1).Islands))
			}
		}
		b.Changes().Reset()
		if a.root() == b.root() {
			break
		}
		now = now.Add(50 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
	}
	t.Logf("%d islands at most, drained in %v, slowest Step %v", islands, time.Since(began), slowest)
	if a.root() != b.root() || islands > 4*outbox.MaxCovers {
		t.Fatalf("roots equal: %v, up to %d islands in the receiver's clock", a.root() == b.root(), islands)
	}
}
