//go:build linux && integration

package servers

import (
	"context"
	"flag"
	"strconv"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
)

var restartsFlag = flag.Int("restarts", tier.Size(3, 6), "how often TestReadAfterRestart kills a server")

// After a server is killed and restarted, its first read returns the value that was
// written while it was down. The servers take turns, including the leader.
func TestReadAfterRestart(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Duration(*restartsFlag)*10*time.Second)
	defer cancel()
	c := newCluster(t, 3, true)
	startWithKeyspace(t, ctx, c, 3)
	led := 0
	for i := range *restartsFlag {
		killed, other := c.Nodes[i%3], c.Nodes[(i+1)%3]
		if leader, _, err := c.AwaitLeader(ctx, keyspace, servingTimeout); err != nil {
			t.Fatal(err)
		} else if leader == killed {
			led++
		}
		if err := killed.Kill(); err != nil {
			t.Fatal(err)
		}
		value := strconv.Itoa(i)
		retryAt(t, ctx, other, func(ctx context.Context, ks client.Strong) error {
			_, err := ks.Put(ctx, "key", []byte(value), nil)
			return err
		})
		if err := c.Start(killed); err != nil {
			t.Fatal(err)
		}
		var read client.Entry
		retryAt(t, ctx, killed, func(ctx context.Context, ks client.Strong) (err error) {
			read, err = ks.Get(ctx, "key", nil)
			return err
		})
		if string(read.Value) != value {
			t.Fatalf("restart %d: %s returned %q, but %q was written before it started", i, killed.Name, read.Value, value)
		}
	}
	t.Logf("%d restarts, %d of them of the leader", *restartsFlag, led)
}

// retryAt runs op against node n until it succeeds. It fails the test after a timeout.
func retryAt(t *testing.T, ctx context.Context, n *lab.Node, op func(context.Context, client.Strong) error) {
	t.Helper()
	err := agents.Await(ctx, agents.Timeout, n.Name, func(ctx context.Context) error {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		ks, err := clientOf(t, ctx, n).Strong(attempt, keyspace)
		if err != nil {
			return err
		}
		return op(attempt, ks)
	})
	if err != nil {
		t.Fatal(err)
	}
}
