//go:build integration && linux

package redis

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-redis/redis_rate/v10"
	ulule "github.com/ulule/limiter/v3"
	ululeredis "github.com/ulule/limiter/v3/drivers/store/redis"
)

// limit is the number of requests that a limiter allows in an hour.
const limit = 200

// A limiter counts one request of a client, which uses the agent client%members.
type limiter func(client int, key string) (allowed bool, err error)

var limiterLibraries = map[string]func(*testing.T, *cluster) limiter{
	"redis_rate":            redisRateLimiter,
	"ulule":                 ululeLimiter,
	"rate-limiter-flexible": npmBridge.limiter("rate-limiter-flexible"),
	"rate-limit-redis":      npmBridge.limiter("rate-limit-redis"),
	"limits":                pythonBridge.limiter("limits"),
}

func redisRateLimiter(t *testing.T, c *cluster) limiter {
	clients := c.clients(t, strongDB)
	return func(client int, key string) (bool, error) {
		result, err := redis_rate.NewLimiter(clients[client%members]).Allow(t.Context(), key, redis_rate.Limit{Rate: 1, Period: time.Hour, Burst: limit})
		return err == nil && result.Allowed == 1, err
	}
}

func ululeLimiter(t *testing.T, c *cluster) limiter {
	var limiters [members]*ulule.Limiter
	for i, rdb := range c.clients(t, strongDB) {
		store, err := ululeredis.NewStore(rdb)
		check(t, err)
		limiters[i] = ulule.New(store, ulule.Rate{Period: time.Hour, Limit: limit})
	}
	return func(client int, key string) (bool, error) {
		result, err := limiters[client%members].Get(t.Context(), key)
		return !result.Reached, err
	}
}

// This test is not parallel, because its load could make the lock tests miss their short TTLs.
func TestRateLimitersCountExactly(t *testing.T) {
	const clients, requests = 50, 6
	for name, open := range limiterLibraries {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, c *cluster) {
				hit := open(t, c)
				var allowed atomic.Int64
				var wg sync.WaitGroup
				for client := range clients {
					wg.Go(func() {
						for range requests {
							if ok, err := hit(client, name); err != nil {
								t.Error(err)
								return
							} else if ok {
								allowed.Add(1)
							}
						}
					})
				}
				wg.Wait()
				if got := allowed.Load(); got != limit {
					t.Errorf("allowed %d of %d requests, want %d", got, clients*requests, limit)
				}
			})
		})
	}
}
