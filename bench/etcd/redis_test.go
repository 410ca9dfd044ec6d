//go:build integration

package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// TestGoRedis has clients of three agents, or three of one Redis, work on the same keys: what one writes comes to the others.
func TestGoRedis(t *testing.T) {
	needs(t, "redis-server")
	onEach(t, originalRedis, func(t *testing.T, c *cluster) {
		ctx := within(t)
		var at [3]*goredis.Client
		for i := range at {
			at[i] = goredis.NewClient(&goredis.Options{Addr: c.redis[i%len(c.redis)]})
			defer at[i].Close()
		}
		eventually(t, "ping", "PONG", func(ctx context.Context) string { return at[0].Ping(ctx).Val() })

		sub := at[1].PSubscribe(ctx, "__keyspace@0__:go:*")
		defer sub.Close()
		if _, err := sub.Receive(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := at[0].Pipelined(ctx, func(p goredis.Pipeliner) error {
			p.Set(ctx, "go:text", "one", time.Hour)
			p.SAdd(ctx, "go:set", "a", "b")
			p.HSet(ctx, "go:hash", "f", "v", "g", "w")
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		for told := map[string]bool{}; len(told) < 3; {
			m, err := sub.ReceiveMessage(ctx)
			if err != nil {
				t.Fatalf("notified of %v alone: %v", told, err)
			}
			told[m.Channel] = true
		}

		var all sync.WaitGroup
		failed := make([]error, len(at))
		for i, one := range at {
			all.Go(func() {
				for range 50 {
					failed[i] = errors.Join(failed[i], one.Incr(ctx, "go:count").Err())
				}
				failed[i] = errors.Join(failed[i], one.SAdd(ctx, "go:set", i).Err())
			})
		}
		all.Wait()
		if err := errors.Join(failed...); err != nil {
			t.Fatal(err)
		}
		for i, one := range at {
			eventually(t, fmt.Sprint("client ", i), "one 150 5 map[f:v g:w] 4", func(ctx context.Context) string {
				keys := 0
				for all := one.Scan(ctx, 0, "go:*", 2).Iterator(); all.Next(ctx); {
					keys++
				}
				return fmt.Sprintf("%s %s %d %v %d", one.Get(ctx, "go:text").Val(), one.Get(ctx, "go:count").Val(), one.SCard(ctx, "go:set").Val(), one.HGetAll(ctx, "go:hash").Val(), keys)
			})
		}
		if ttl := at[2].TTL(ctx, "go:text").Val(); ttl < time.Minute || ttl > time.Hour {
			t.Errorf("got %v to live, want about an hour", ttl)
		}
		if _, err := at[2].TxPipelined(ctx, func(p goredis.Pipeliner) error {
			p.Del(ctx, "go:text", "go:set")
			p.Del(ctx, "go:hash", "go:count")
			return nil
		}); err != nil {
			t.Error(err)
		}
		eventually(t, "keys after their deletion", "0", func(ctx context.Context) string {
			return fmt.Sprint(at[0].Exists(ctx, "go:text", "go:set", "go:hash", "go:count").Val())
		})
	})
}
