package host_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/replica"
)

// After a restart, the placement table's log is replayed from its last snapshot.
// Entries from before a server became a voter must not make it delete the writes that
// it has acknowledged since.
func TestReplayedEntriesDeleteNothing(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		first := c.create(ctx, "a", "ks", 1).Keyspace.Members[0].Server
		var others []string
		for _, name := range names {
			if name != first {
				others = append(others, name)
			}
		}
		early, late := others[0], others[1]
		c.addVoter(ctx, first, "ks", early)
		for _, name := range names { // snapshot the placement table while the server late is not a voter
			if err := replicaOf(t, ctx, c.hosts[name], host.System).Group().Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
		c.addVoter(ctx, first, "ks", late)
		c.stop(early) // so that the servers first and late acknowledge the next write
		putKey(t, ctx, replicaOf(t, ctx, c.hosts[first], "ks"), "key", "acknowledged")
		c.stop(first)
		c.stop(late)
		c.start(late, names...)
		c.start(early, names...)
		v, err := replicaOf(t, ctx, c.hosts[early], "ks").Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if v.Get("key") == nil {
			t.Fatal("an acknowledged write is lost")
		}
	})
}

// A server refuses to start with another kind of log store, in which its replicas would
// not find their logs and votes.
func TestLogStoreKindCannotChange(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		c.stop("a")
		c.logStore = logstore.BoltDB
		if _, err := c.open("a", "a"); !errors.Is(err, host.ErrIdentity) {
			t.Fatalf("with another log store: got %v, want ErrIdentity", err)
		}
	})
}

// A watch returns ErrWatchClosed when its replica is closed.
func TestWatchEndsWithItsReplica(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		_, w := replicaOf(t, ctx, c.hosts["a"], "ks").WatchState("")
		if _, err := c.hosts["a"].Remove(ctx, "ks"); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Next(ctx); !errors.Is(err, replica.ErrWatchClosed) {
			t.Fatalf("Next: got %v, want ErrWatchClosed", err)
		}
	})
}

// After a restart, AwaitOpen waits until the replica is open.
func TestReplicaIsAwaitedAfterAStart(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		for _, own := range []bool{false, true} {
			c.ownLog = own
			name := fmt.Sprint("own-log-", own)
			c.start("a", "a")
			c.create(ctx, "a", name, 1)
			c.stop("a")
			h := c.start("a", "a")
			h.AwaitOpen(ctx, name)
			if _, ok := h.Replica(name); !ok {
				t.Errorf("%s: no replica", name)
			}
			h.AwaitOpen(ctx, "none") // returns at once
			c.stop("a")
		}
		if ctx.Err() != nil {
			t.Error(ctx.Err())
		}
	})
}
