package redis_test

import (
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestHistoryHasEverySetOfAKey(t *testing.T) {
	for name, begin := range map[string]func(*goredis.Client) goredis.Pipeliner{
		"pipeline": (*goredis.Client).Pipeline,
		"MULTI":    (*goredis.Client).TxPipeline,
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				m, ctx := c.Form(nodetest.Shape{Agents: 1})[0], t.Context()
				conn := dial(t, serve(t, m, redis.Options{Keyspace: "app"}))
				if err := conn.Set(ctx, "other", "0", 0).Err(); err != nil {
					t.Fatal(err)
				}
				nodetest.Settle(5 * time.Second)

				want, sets := []string{"1", "2", "3", "4"}, begin(conn)
				for _, value := range want {
					sets.Set(ctx, "key", value, 0)
					if value == "2" {
						sets.Set(ctx, "other", value, 0)
					}
				}
				if _, err := sets.Exec(ctx); err != nil {
					t.Fatal(err)
				}

				call := &client.Call{Op: client.OpChangesSince, Keyspace: "app", Key: "key", Past: &client.PastOptions{Moment: client.Moment{Ago: time.Second}}}
				past, err := reply.Document[client.Past](m.Node.API().Call(ctx, call))
				var got []string
				for _, change := range slices.Backward(past.Changes) {
					got = append(got, string(change.New.Value))
				}
				if err != nil || !slices.Equal(got, want) {
					t.Errorf("the history has %q, %v; want %q", got, err, want)
				}
			})
		})
	}
}
