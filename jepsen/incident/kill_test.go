//go:build linux && integration

package incident

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// A countingWriter keeps overwriting a key of the keyspace "redis" with the next number.
type countingWriter struct {
	key   string
	put   func(ctx context.Context, key, value string) error
	acked atomic.Int64
}

func (w *countingWriter) run(ctx context.Context) {
	for ctx.Err() == nil && w.put(ctx, w.key, fmt.Sprint(w.acked.Load()+1)) == nil {
		w.acked.Add(1)
	}
}

// A lone agent has no peer from which it could recover a write.
func TestKilledAgentKeepsAcknowledgedWrites(t *testing.T) {
	const kills, writesPerKill = 100, 50
	ctx := t.Context()
	addrs, err := freeport.Addrs(1)
	check(t, err)
	c := agents.NewForTest(t, agents.Options{Binary: binary.Path(t), Agents: 1, Flags: []string{"--redis", addrs[0]}})
	a := c.Agents[0]
	check(t, c.Start(ctx))
	var total int64
	for kill := range kills {
		native, err := client.Dial(ctx, a.API, &client.DialOptions{FailFast: true})
		check(t, err)
		ks := client.NewKeyspace(native, "redis")
		redis := goredis.NewClient(&goredis.Options{Addr: addrs[0], MaxRetries: -1})
		writers := []*countingWriter{
			{key: fmt.Sprint("native-", kill), put: func(ctx context.Context, key, value string) error {
				_, err := ks.Put(ctx, key, []byte(value), nil)
				return err
			}},
			{key: fmt.Sprint("http-", kill), put: func(ctx context.Context, key, value string) error {
				_, err := a.Do(ctx, http.MethodPut, "/v1/kv/redis/"+key, value)
				return err
			}},
			{key: fmt.Sprint("redis-", kill), put: func(ctx context.Context, key, value string) error { return redis.Set(ctx, key, value, 0).Err() }},
		}
		writing, stop := context.WithCancel(ctx)
		var running sync.WaitGroup
		for _, w := range writers {
			running.Go(func() { w.run(writing) })
		}
		for _, w := range writers {
			check(t, agents.Await(ctx, time.Minute, w.key, func(context.Context) error {
				if n := w.acked.Load(); n < writesPerKill {
					return fmt.Errorf("%d writes", n)
				}
				return nil
			}))
		}
		a.Kill()
		stop()
		running.Wait()
		native.Close()
		redis.Close()

		check(t, c.Start(ctx))
		for _, w := range writers {
			text, err := a.Do(ctx, http.MethodGet, "/v1/kv/redis/"+w.key, "")
			if stored, _ := strconv.ParseInt(string(text), 10, 64); stored < w.acked.Load() {
				t.Errorf("%s: write %d was acknowledged, but the key has %q: %v", w.key, w.acked.Load(), text, err)
			}
			total += w.acked.Load()
		}
	}
	t.Logf("%d kills, %d acknowledged writes", kills, total)
}
