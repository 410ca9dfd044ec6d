package spacetest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// BenchmarkEvents measures the CPU time per put, at 1,000 puts per second, while many
// CallEvents each wait on 10 keys. In the "ranges" case, a watched range is not a whole
// prefix.
//
//	go test ./node/strong -run xxx -bench Events -benchtime 5000x
func BenchmarkEvents(b *testing.B) {
	key := func(i int) string { return fmt.Sprintf("%05d", i%10_000) }
	for _, c := range []struct {
		name     string
		watches  int
		distance int // difference between the end and start of each range
	}{{"0", 0, 0}, {"1000 prefixes", 1000, 10}, {"1000 ranges", 1000, 9}} {
		b.Run(c.name, func(b *testing.B) {
			k := strongtest.Open(b, space)
			ctx, cancel := context.WithCancel(b.Context())
			var work sync.WaitGroup
			defer work.Wait()
			defer cancel()
			var told atomic.Int64
			for i := range c.watches {
				work.Go(func() {
					call := client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: key(10 * i), End: key(10 * i)[:4] + ":"}, Revision: 2, Wait: 30_000}
					if c.distance < 10 {
						call.Range.Key, call.Range.End = key(10*i+1), fmt.Sprintf("%05d", 10*i+11)
					}
					for {
						r, err := k.StrongCall(ctx, space, &call)
						if err != nil {
							return
						}
						told.Add(int64(len(r.Changes)))
						call.Revision = r.Revision + 1
					}
				})
			}
			ticker := time.NewTicker(time.Millisecond)
			defer ticker.Stop()
			began := cputime.Used()
			n := 0
			for b.Loop() {
				<-ticker.C
				if _, err := k.Put(ctx, key(n*7919), []byte("value"), nil); err != nil {
					b.Fatal(err)
				}
				n++
			}
			b.ReportMetric(float64((cputime.Used()-began).Microseconds())/float64(n), "cpu-µs/put")
			b.ReportMetric(float64(told.Load())/float64(n), "events/put")
		})
	}
}
