package redis_test

import (
	"fmt"
	"sync"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestAcknowledgedWritesSurviveCrash(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *goredis.Client, []string){
		"pipeline": func(t *testing.T, c *goredis.Client, keys []string) {
			_, err := c.Pipelined(t.Context(), func(p goredis.Pipeliner) error {
				p.Incr(t.Context(), keys[0])
				for _, key := range keys[1:] {
					p.Set(t.Context(), key, "v", 0)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		},
		"several connections": func(t *testing.T, c *goredis.Client, keys []string) {
			var writers sync.WaitGroup
			for _, key := range keys {
				writers.Go(func() {
					if err := c.Set(t.Context(), key, "v", 0).Err(); err != nil {
						t.Error(err)
					}
				})
			}
			writers.Wait()
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				m := cluster.Start(node.Config{Name: "n1"})
				l, addr := listen(t, m)
				s, err := redis.NewServer(m.Node.API(), redis.Options{})
				if err != nil {
					t.Fatal(err)
				}
				go s.Serve(l)
				c := dial(t, addr)
				const rounds = 3
				for i := range rounds {
					write(t, c, []string{fmt.Sprint("a", i), fmt.Sprint("b", i), fmt.Sprint("c", i)})
					m.Disk.Hang() // like an fsync that takes a while
				}
				s.Stop(t.Context())
				m.Crash()
				m.Start()
				if got, err := dial(t, serve(t, m, redis.Options{})).DBSize(t.Context()).Result(); err != nil || got != 3*rounds {
					t.Errorf("after a crash: got %d keys, want %d: %v", got, 3*rounds, err)
				}
			})
		})
	}
}
