package redis_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestAcknowledgedPipelineSurvivesCrash(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1"})
		l, addr := listen(t, m)
		s, err := redis.NewServer(m.Node.API(), redis.Options{})
		if err != nil {
			t.Fatal(err)
		}
		go s.Serve(l)
		c := dial(t, addr)
		for round := range 3 {
			_, err := c.Pipelined(t.Context(), func(p goredis.Pipeliner) error {
				p.Incr(t.Context(), "count")
				return p.Set(t.Context(), "round", round, 0).Err()
			})
			if err != nil {
				t.Fatal(err)
			}
			m.Disk.Hang() // like an fsync that takes a while
		}
		s.Stop(t.Context())
		m.Crash()
		m.Start()
		got, err := dial(t, serve(t, m, redis.Options{})).MGet(t.Context(), "count", "round").Result()
		if err != nil || got[0] != "3" || got[1] != "2" {
			t.Errorf("after a crash: got %v, %v; want 3 and 2", got, err)
		}
	})
}
