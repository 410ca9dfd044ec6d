package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/base/unread/unreadtest"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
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

func TestLargeForwardedReadsTakeTurns(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		holder, ctx := c.Start(node.Config{Name: "holder", MaxMemory: 16 << 30}), t.Context()
		local := dial(t, serve(t, holder, redis.Options{}))
		const itemSize = 250
		items, writes := "", local.Pipeline()
		for i := range unread.MinEncodingSize/itemSize + 10 {
			item := fmt.Sprintf("%0*d", itemSize, i)
			writes.Set(ctx, item, item, 0)
			writes.HSet(ctx, "hash", item, item)
			writes.SAdd(ctx, "set", item)
			items += " " + item
		}
		if _, err := writes.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		forwarder := c.Start(node.Config{Name: "forwarder", Join: []string{holder.JoinAddr(false)}, Keyspaces: []string{"other"}, MaxMemory: 16 << 30})
		remote, budget := dial(t, serve(t, forwarder, redis.Options{})), forwarder.Node.API().UnreadReplies()
		nodetest.Settle(5 * time.Second)

		_, releaseLocal := unreadtest.TakeTurns(holder.Node.API().UnreadReplies()) // reads of a local replica need none
		defer releaseLocal()
		for _, command := range []string{
			"MGET" + items, "HMGET hash" + items, "HGETALL hash", "HKEYS hash", "HVALS hash", "HSCAN hash 0 COUNT 5000", "KEYS *",
			"SMEMBERS set", "SSCAN set 0 COUNT 5000", "SUNION set", "SINTER set", "SRANDMEMBER set -5000",
		} {
			name, _, _ := strings.Cut(command, " ")
			if _, err := send(ctx, local, command); err != nil {
				t.Errorf("%s at the replica: %v", name, err)
			}
			_, release := unreadtest.TakeTurns(budget)
			done := make(chan error, 1)
			go func() {
				_, err := send(ctx, remote, command)
				done <- err
			}()
			nodetest.Settle(2 * time.Second)
			if len(done) > 0 {
				t.Errorf("%s did not wait for a turn", name)
			}
			release()
			if err := <-done; err != nil || unreadtest.TurnsInUse(budget) != 0 {
				t.Errorf("%s: got error %v, want none and no turn in use", name, err)
			}
		}
	})
}
