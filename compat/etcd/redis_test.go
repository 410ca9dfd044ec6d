//go:build integration

package etcd

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/compat/internal/suite"
)

// TestGoRedis connects three clients to three agents, or to one Redis server, and
// checks that each sees the writes of the others.
func TestGoRedis(t *testing.T) {
	suite.Needs(t, "redis-server")
	onEach(t, realRedis, func(t *testing.T, c *cluster) {
		ctx := testContext(t)
		var clients [3]*goredis.Client
		for i := range clients {
			clients[i] = goredis.NewClient(&goredis.Options{Addr: c.redis[i%len(c.redis)]})
			defer clients[i].Close()
		}
		suite.Eventually(t, "ping", "PONG", func() string { return clients[0].Ping(ctx).Val() })

		sub := clients[1].PSubscribe(ctx, "__keyspace@0__:go:*")
		defer sub.Close()
		if _, err := sub.Receive(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := clients[0].Pipelined(ctx, func(p goredis.Pipeliner) error {
			p.Set(ctx, "go:text", "one", time.Hour)
			p.SAdd(ctx, "go:set", "a", "b")
			p.HSet(ctx, "go:hash", "f", "v", "g", "w")
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		for notified := map[string]bool{}; len(notified) < 3; {
			m, err := sub.ReceiveMessage(ctx)
			if err != nil {
				t.Fatalf("got notifications only for %v: %v", notified, err)
			}
			notified[m.Channel] = true
		}

		var all sync.WaitGroup
		failed := make([]error, len(clients))
		for i, one := range clients {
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
		for i, one := range clients {
			suite.Eventually(t, fmt.Sprint("client ", i), "one 150 5 map[f:v g:w] 4", func() string {
				keys := 0
				for range one.Scan(ctx, 0, "go:*", 2).Iterator().Vals(ctx) {
					keys++
				}
				return fmt.Sprintf("%s %s %d %v %d", one.Get(ctx, "go:text").Val(), one.Get(ctx, "go:count").Val(), one.SCard(ctx, "go:set").Val(), one.HGetAll(ctx, "go:hash").Val(), keys)
			})
		}
		if ttl := clients[2].TTL(ctx, "go:text").Val(); ttl < time.Minute || ttl > time.Hour {
			t.Errorf("got TTL %v, want about an hour", ttl)
		}
		if _, err := clients[2].TxPipelined(ctx, func(p goredis.Pipeliner) error {
			p.Del(ctx, "go:text", "go:set")
			p.Del(ctx, "go:hash", "go:count")
			return nil
		}); err != nil {
			t.Error(err)
		}
		suite.Eventually(t, "keys after their deletion", "0", func() string {
			return fmt.Sprint(clients[0].Exists(ctx, "go:text", "go:set", "go:hash", "go:count").Val())
		})
	})
}
