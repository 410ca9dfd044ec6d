package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestLargeReplyWaitsToBeEncoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m, ctx := c.Form(nodetest.Shape{Agents: 1})[0], t.Context()
		conn := dial(t, serve(t, m, redis.Options{}))
		const itemSize = 250
		mget, writes := "MGET", conn.Pipeline()
		for i := range unread.MinEncodingSize / itemSize {
			item := fmt.Sprintf("%0*d", itemSize, i)
			writes.Set(ctx, item, item, 0)
			writes.HSet(ctx, "hash", item, item)
			writes.SAdd(ctx, "set", item)
			mget += " " + item
		}
		if _, err := writes.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		for _, command := range []string{mget, "HGETALL hash", "HKEYS hash", "HVALS hash", "SMEMBERS set", "KEYS *"} {
			name, _, _ := strings.Cut(command, " ")
			endOther := m.Node.API().UnreadReplies().BeginEncoding(unread.DefaultLimit)
			done := make(chan error, 1)
			go func() {
				_, err := send(ctx, conn, command)
				done <- err
			}()
			nodetest.Settle(time.Second)
			if len(done) > 0 {
				t.Errorf("%s: a large reply was encoded beside another", name)
			}
			endOther()
			if err := <-done; err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
