package redis_test

import (
	"fmt"
	"slices"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
)

// Each command is reported once with its own outcome, including SETs that are applied as a batch.
func TestCommandsAreReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		reported := make(chan api.Request, 100)
		m := cluster.Start(node.Config{Name: "n1", Served: func(r api.Request) { reported <- r }})
		c, ctx := dial(t, serve(t, m, redis.Options{})), t.Context()
		// This also completes the handshake of the connection that pipelines use.
		if _, err := c.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.SAdd(ctx, "set", "x").Err() }); err != nil {
			t.Fatal(err)
		}
		for len(reported) > 0 {
			<-reported
		}
		_, _ = c.Pipelined(ctx, func(p goredis.Pipeliner) error { // the reports show the errors
			p.Set(ctx, "a", "1", 0)
			p.Set(ctx, "large", make([]byte, 70<<10), 0)
			p.Get(ctx, "missing")
			p.Get(ctx, "set")
			return nil
		})
		var got []string
		for len(reported) > 0 {
			r := <-reported
			got = append(got, fmt.Sprint(r.Transport, " ", r.Operation, " ", r.Code, " ", r.Failed))
		}
		if want := []string{"redis set ok false", "redis set ERR true", "redis get ok false", "redis get WRONGTYPE false"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
