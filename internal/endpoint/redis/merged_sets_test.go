package redis_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// limited returns a client of a database with the given settings.
func limited(t *testing.T, cluster *nodetest.Cluster, change client.SettingsChange) *goredis.Client {
	m := cluster.Start(node.Config{Name: "n1"})
	c := dial(t, serve(t, m, redis.Options{}), func(o *goredis.Options) { o.PoolSize = 40 })
	if err := c.Set(t.Context(), "old", "", 0).Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpSettings, Keyspace: "redis", Settings: &change}); err != nil {
		t.Fatal(err)
	}
	return c
}

// Each SET of a pipeline gets the reply that it would get by itself.
func TestPipelinedSetsMeetLimitsOneByOne(t *testing.T) {
	for name, c := range map[string]struct {
		change client.SettingsChange
		want   []bool
	}{
		"keys": {client.SettingsChange{MaxKeys: new(int64(3))}, []bool{true, true, false, true}},
		"rate": {client.SettingsChange{Rate: new(int64(3))}, []bool{true, true, true, false}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				replies, _ := limited(t, cluster, c.change).Pipelined(t.Context(), func(p goredis.Pipeliner) error {
					for _, key := range []string{"a", "b", "c", "old"} {
						p.Set(t.Context(), key, "v", 0)
					}
					return nil
				})
				var got []bool
				for _, r := range replies {
					got = append(got, r.Err() == nil)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("got %v, want the successes %v", replies, c.want)
				}
			})
		})
	}
}

// However the SETs of concurrent clients are grouped, exactly those that fit succeed, and a client
// reads its own write.
func TestConcurrentSetsFillAQuota(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const quota = 500
		c := limited(t, cluster, client.SettingsChange{MaxKeys: new(int64(quota + 1))})
		var stored atomic.Int64
		var work sync.WaitGroup
		for i := range 40 {
			work.Go(func() {
				for n := range 20 {
					key := fmt.Sprint(i, "/", n)
					ok := c.Set(t.Context(), key, key, 0).Err() == nil
					if got := c.Get(t.Context(), key).Val(); got == key != ok {
						t.Errorf("SET %s succeeded: %v, but GET returned %q", key, ok, got)
					}
					if ok {
						stored.Add(1)
					}
				}
			})
		}
		work.Wait()
		if stored.Load() != quota {
			t.Errorf("%d SETs succeeded, want %d", stored.Load(), quota)
		}
	})
}
