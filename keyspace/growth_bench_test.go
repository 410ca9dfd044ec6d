package keyspace

import (
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
	"github.com/meshkv/meshkv/keyspace/cells"
	"github.com/meshkv/meshkv/keyspace/feed"
)

// BenchmarkGrowth grows the index and the feed from empty to 200,000 keys. Nodes that
// receive the same keys hit any latency spike simultaneously, so it reports the worst
// case: "worst-us" is the thread CPU time of the slowest 16 consecutive changes, as the
// median over all runs. Garbage collection is disabled so that all memory is fresh and
// must be zeroed by the kernel, as in a growing process.
func BenchmarkGrowth(b *testing.B) {
	const n, batch = 200_000, 16
	all := make([]*crdt.Cell, n)
	for i := range all {
		all[i] = &crdt.Cell{Key: benchKey(i), Value: make([]byte, benchValueBytes), Dot: crdt.Dot{Inc: 1, Seq: uint64(i) + 1}}
	}
	grow := func(b *testing.B, empty func() (change func(*crdt.Cell))) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer debug.SetGCPercent(debug.SetGCPercent(-1))
		var times []int64
		for b.Loop() {
			change := empty()
			var worst int64
			for few := range slices.Chunk(all, batch) {
				began := cputime.UsedByThread().Nanoseconds()
				for _, c := range few {
					change(c)
				}
				worst = max(worst, cputime.UsedByThread().Nanoseconds()-began)
			}
			times = append(times, worst)
		}
		slices.Sort(times)
		b.ReportMetric(float64(times[len(times)/2])/1000, "worst-us")
	}
	b.Run("index", func(b *testing.B) {
		grow(b, func() func(*crdt.Cell) { return cells.New().Add })
	})
	b.Run("feed", func(b *testing.B) {
		grow(b, func() func(*crdt.Cell) {
			f := feed.New(new(sync.Mutex), nil)
			return func(c *crdt.Cell) { f.Tell(feed.Change{Next: c}) }
		})
	})
}
