package host_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A keyspace that is repeatedly removed and re-created while servers restart never
// reissues a revision.
func TestChurn(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "first", 3)
		var work sync.WaitGroup
		over := make(chan struct{})
		at := func(name string) *host.Host {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.hosts[name]
		}
		for w := range 3 {
			ks := fmt.Sprintf("ks%d", w)
			work.Go(func() {
				var last machine.Revision
				generations, puts := 0, 0
				defer func() { t.Logf("%s: %d generations, %d puts, last revision %d", ks, generations, puts, last) }()
				for i := 0; ; i++ {
					select {
					case <-over:
						return
					case <-time.After(50 * time.Millisecond): // always sleep, because a call can fail without advancing virtual time
					}
					h := at(names[(i+w)%3])
					if h == nil {
						continue
					}
					attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
					if _, err := h.Create(attempt, host.Spec{Name: ks, Voters: 3}); err != nil {
						t.Logf("create %s: %v", ks, err)
						cancel()
						continue
					}
					generations++
					for j := range 4 {
						h := at(names[(i+j)%3])
						if h == nil {
							continue
						}
						r, ok := h.Replica(ks)
						if !ok {
							wait.Sleep(ctx, 10*time.Millisecond)
							continue
						}
						d, err := r.Do(attempt, &machine.Txn{Then: []machine.Op{&machine.Put{Key: "k", Value: []byte("v")}}}, machine.Request{})
						if err == nil {
							err = d.Err
						}
						if err != nil {
							continue
						}
						puts++
						if d.Revision <= last {
							t.Errorf("%s: revision %d after %d", ks, d.Revision, last)
						}
						last = d.Revision
					}
					if h = at(names[(i+w+1)%3]); h != nil {
						if _, err := h.Remove(attempt, ks); err != nil && !errors.Is(err, host.ErrNotFound) {
							t.Logf("remove %s: %v", ks, err)
						}
					}
					cancel()
				}
			})
		}
		for i := range 6 {
			name := names[i%3]
			wait.Sleep(ctx, 700*time.Millisecond)
			c.stop(name)
			wait.Sleep(ctx, 300*time.Millisecond)
			c.start(name, names...)
		}
		close(over)
		work.Wait()
	})
}
