package keyspace

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

// BenchmarkSpread overwrites random keys among 100,000 in updates of 16, as Redis
// clients do, and sends four updates per frame to a peer. It reports the cost per key
// on the writing node and on the peer.
func BenchmarkSpread(b *testing.B) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const keys, changes, updates = 100_000, 16, 4
	from, to := openEmpty(testEnv()), openEmpty(peerEnv())
	p := newPipe(from, to)
	p.join(b)
	names := make([]string, keys)
	for i := range names {
		names[i] = fmt.Sprintf("key:%012d", i)
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	var asked, other int64
	var put int
	var buf []byte
	round := func(key func() string) {
		p.now = p.now.Add(100 * time.Microsecond)
		began := cputime.UsedByThread().Nanoseconds()
		for range updates {
			steps := make([]client.Change, changes)
			for i := range steps {
				steps[i] = client.Change{Verb: client.VerbPut, Key: key(), Value: make([]byte, 100)}
			}
			if _, err := from.Update(b.Context(), steps, nil); err != nil {
				b.Fatal(err)
			}
			put += changes
		}
		for {
			frame, ok := from.NextFrame(p.now, p.peer(0), buf[:0], 64<<10)
			if !ok {
				break
			}
			buf = frame
			middle := cputime.UsedByThread().Nanoseconds()
			asked += middle - began
			if err := to.Step(p.now, from.env.Self, frame); err != nil {
				b.Fatal(err)
			}
			began = cputime.UsedByThread().Nanoseconds()
			other += began - middle
		}
	}
	next := 0
	for range keys / changes / updates {
		round(func() string { next++; return names[next-1] })
	}
	asked, other, put = 0, 0, 0
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for b.Loop() {
		round(func() string { return names[rnd.IntN(keys)] })
	}
	runtime.ReadMemStats(&after)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(asked)/float64(put), "asked-ns/key")
	b.ReportMetric(float64(other)/float64(put), "other-ns/key")
	b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(put), "B/key")
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/float64(put), "allocs/key")
}
