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

// lowMemoryLimit makes a collection of unread.MinEncodingSize bytes need a turn.
const lowMemoryLimit = 16 * unread.MinEncodingSize

func TestLargeForwardedReadsTakeTurns(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		holder, ctx := c.Start(node.Config{Name: "holder"}), t.Context()
		local := dial(t, serve(t, holder, redis.Options{}))
		const itemSize = 250
		items, writes := "", local.Pipeline()
		for i := range 2 * unread.MinEncodingSize / itemSize { // several pages
			item := fmt.Sprintf("%0*d", itemSize, i)
			writes.Set(ctx, item, item, 0)
			writes.HSet(ctx, "hash", item, item)
			writes.SAdd(ctx, "set", item)
			items += " " + item
		}
		if _, err := writes.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		forwarder := c.Start(node.Config{Name: "forwarder", Join: []string{holder.JoinAddr(false)}, Keyspaces: []string{"other"}})
		remote, budget := dial(t, serve(t, forwarder, redis.Options{})), forwarder.Node.API().UnreadReplies()
		nodetest.Settle(5 * time.Second)
		holder.Node.SetMaxMemory(lowMemoryLimit)
		forwarder.Node.SetMaxMemory(lowMemoryLimit)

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

func TestForwardedReadsWhileAllTurnsAreInUse(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		holder, ctx := c.Start(node.Config{Name: "holder"}), t.Context()
		value, writes := strings.Repeat("x", 60_000), dial(t, serve(t, holder, redis.Options{})).Pipeline()
		writes.Set(ctx, "k", value, 0)
		writes.HSet(ctx, "hash", "a", value, "b", value, "c", value, "d", value, "e", value)
		if _, err := writes.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		forwarder := c.Start(node.Config{Name: "forwarder", Join: []string{holder.JoinAddr(false)}, Keyspaces: []string{"other"}, MaxMemory: 16 << 30})
		remote := dial(t, serve(t, forwarder, redis.Options{}))
		nodetest.Settle(5 * time.Second)

		mget := func(keys int) string { return "MGET" + strings.Repeat(" k", keys) }
		for _, test := range []struct {
			name      string
			maxMemory int64
			commands  []string
			waits     bool
		}{
			{"small for the limit", 16 << 30, []string{mget(40), "HGETALL hash"}, false},
			{"large with the last key", lowMemoryLimit, []string{mget(5)}, false},
			{"holding key locks", lowMemoryLimit, []string{"MULTI", mget(6), "EXEC"}, false},
			{"large", lowMemoryLimit, []string{mget(6)}, true},
		} {
			forwarder.Node.SetMaxMemory(test.maxMemory)
			_, release := unreadtest.TakeTurns(forwarder.Node.API().UnreadReplies())
			const busy = time.Minute // longer than the deadline of a call
			timer := time.AfterFunc(busy, release)
			conn, start := remote.WithTimeout(2*busy).Conn(), time.Now()
			for _, command := range test.commands {
				if _, err := send(ctx, conn, command); err != nil {
					t.Errorf("%s: %v", test.name, err)
				}
			}
			if took := time.Since(start); test.waits != (took >= busy) {
				t.Errorf("%s: took %s while all turns were in use for %s", test.name, took, busy)
			}
			if timer.Stop() {
				release()
			}
			conn.Close()
		}
	})
}
