package slots

import (
	"math/rand/v2"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func TestSetRank(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	var s Set
	var has [ChunkSize]bool
	for range ChunkSize {
		n := rng.Uint32()
		s.Add(n)
		has[n%ChunkSize] = true
	}
	rank := 0
	for n := range uint32(ChunkSize) {
		if s.Has(n+ChunkSize) != has[n] || s.Rank(n+ChunkSize) != rank {
			t.Fatalf("slot %d: got %v and rank %d, want %v and %d", n, s.Has(n), s.Rank(n), has[n], rank)
		}
		if has[n] {
			rank++
		}
	}
}

// An Allocator returns only free slots, needs no more chunks than its peak use requires,
// and reports all empty chunks but one.
func TestAllocator(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	var a Allocator
	var inUse []uint32
	used, peak := make(map[uint32]bool), 0
	chunks := make(map[uint32]int) // slots in use in each chunk that has not been released
	for step := range 40_000 {
		if growing := step/4_000%2 == 0; len(inUse) == 0 || rng.IntN(10) < 2 || growing && rng.IntN(10) < 6 {
			n := a.Alloc()
			inUse = append(inUse, n)
			if peak = max(peak, len(inUse)); used[n] || int(n/ChunkSize) > (peak-1)/ChunkSize {
				t.Fatalf("got slot %d, want a free slot among the first chunks; the peak use is %d", n, peak)
			}
			used[n] = true
			chunks[n/ChunkSize]++
			continue
		}
		i, last := rng.IntN(len(inUse)), len(inUse)-1
		n := inUse[i]
		inUse[i], inUse = inUse[last], inUse[:last]
		delete(used, n)
		chunks[n/ChunkSize]--
		if release, ok := a.Free(n); ok {
			if count, held := chunks[release]; !held || count > 0 || release == n/ChunkSize {
				t.Fatalf("Free(%d) released chunk %d, which has %d slots in use", n, release, count)
			}
			delete(chunks, release)
		}
		empty := 0
		for chunk, count := range chunks {
			if got := a.Used(int(chunk)); got != count {
				t.Fatalf("chunk %d: got %d slots in use, want %d", chunk, got, count)
			}
			if count == 0 {
				empty++
			}
		}
		if empty > 1 {
			t.Fatalf("%d empty chunks have not been released, want at most 1", empty)
		}
	}
}
