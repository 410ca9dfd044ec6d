package strongkv

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
)

func TestLargeReadsTakeTurns(t *testing.T) {
	const readers = 5
	for name, c := range map[string]struct {
		maxMemory int64
		pageSize  int
		want      int32
	}{
		"large pages":     {1 << 30, unread.MinEncodingSize, 2},
		"small pages":     {1 << 30, 100, readers},
		"no memory limit": {0, unread.MinEncodingSize, readers},
	} {
		synctest.Test(t, func(t *testing.T) {
			budget := &unread.Budget{MaxMemory: func() int64 { return c.maxMemory }}
			var secondPages atomic.Int32
			read := func(_ context.Context, call *client.StrongCall) (reply client.StrongReply, _ error) {
				first := call.Range.Key == ""
				if !first {
					secondPages.Add(1)
					time.Sleep(time.Second)
				}
				entries := []client.StrongEntry{{Key: "k", Value: make([]byte, c.pageSize)}}
				reply.Txn.Results = []client.TxnOpResult{{Entries: entries, More: first}}
				return reply, nil
			}
			var wg sync.WaitGroup
			for range readers {
				wg.Go(func() {
					var scan unread.Scan
					defer scan.End()
					call := Throttle(budget, &scan, read)
					if _, err := Scan(t.Context(), call, client.TxnGet{}, false, func([]client.StrongEntry) error { return nil }); err != nil {
						t.Error(err)
					}
				})
			}
			synctest.Wait()
			if got := secondPages.Load(); got != c.want {
				t.Errorf("%s: %d reads continue at once, want %d", name, got, c.want)
			}
			wg.Wait()
		})
	}
}
