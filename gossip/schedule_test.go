package gossip

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var schedules = flag.Int("schedules", tier.Size(6, 100), "number of random schedules")

// Replicas converge after random role changes, pauses, link failures and writes of all
// sizes, with limits so small that all of them are reached.
func TestRandomSchedules(t *testing.T) {
	for seed := range uint64(*schedules) {
		schedule(t, seed)
	}
}

func schedule(t *testing.T, seed uint64) {
	const (
		nodes   = 20
		actions = 45
		timeout = 2 * time.Minute // time limit for convergence
	)
	lim := Limits{QueueRefs: 12, AnnounceSpans: 8, WantEntries: 4, WantSpans: 12, RingOps: 32, Origins: 6, LargeBytes: 200}
	if seed%2 == 0 {
		lim.Origins, lim.RingOps = 0, 0
	}
	f := newTestCluster(t, nodes, seed, lim)
	rng := rand.New(rand.NewPCG(seed, 5))
	var dots []crdt.Dot
	for range actions {
		i := rng.IntN(nodes)
		j := f.peers[i][rng.IntN(len(f.peers[i]))]
		switch rng.IntN(10) {
		case 0, 1:
			f.nodes[i].SetRole(f.nodes[j].cfg.Self, Role(rng.IntN(3)))
		case 2:
			f.nodes[rng.IntN(nodes)].SetChoked(f.now, rng.IntN(3) == 0)
		case 3:
			if f.down[pair(i, j)] {
				f.heal(i, j, RoleTree)
			} else {
				f.cut(i, j)
			}
		default:
			for range 1 + rng.IntN(10) {
				dots = append(dots, putBytes(t, f.nodes[i], f.now, fmt.Sprint("k", rng.IntN(60)), rng.IntN(300)))
			}
		}
		f.run(rng.IntN(20))
	}
	for i, r := range f.nodes {
		r.SetChoked(f.now, false)
		for _, j := range f.peers[i] {
			if f.down[pair(i, j)] {
				f.heal(i, j, RoleTree)
			}
		}
	}
	f.stepSize = 10 * time.Millisecond // nodes tick every 50 steps, so now every 500 ms
	for end := f.now.Add(timeout); !f.equal(); f.run(20) {
		if f.now.After(end) {
			missing := 0
			for _, d := range dots {
				missing += f.numMissing(d)
			}
			t.Errorf("seed %d: roots differ after %v, %d ops are missing", seed, timeout, missing)
			return
		}
	}
	for _, d := range dots {
		if n := f.numMissing(d); n > 0 {
			t.Fatalf("seed %d: %d nodes lack %v, and are equal to all others", seed, n, d)
		}
	}
}

// equal reports whether all nodes have the same root.
func (f *testCluster) equal() bool {
	first := f.nodes[0].root()
	for _, r := range f.nodes[1:] {
		if r.root() != first {
			return false
		}
	}
	return true
}
