package host_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// A comparison under write load detects a single flipped bit in one replica, and names
// its server.
func TestCompareFindsCorruptReplica(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		alarm := watchLogs("replicas of a strong keyspace differ")
		c.logs = alarm
		c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		replicaOf(t, ctx, c.hosts["c"], "ks") // wait for it to open
		a, b := replicaOf(t, ctx, c.hosts["a"], "ks"), replicaOf(t, ctx, c.hosts["b"], "ks")
		putKey(t, ctx, a, "key", "value")
		stopWriting := keepWriting(t, ctx, a, latency)
		defer stopWriting()
		compare := func(at string) host.Comparison {
			t.Helper()
			got, err := c.hosts[at].Compare(ctx, "ks")
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range got.Replicas {
				if r.Digest == "" || r.Revision != got.Replicas[0].Revision {
					t.Fatalf("some replicas were not compared: %+v", got)
				}
			}
			return got
		}
		if got := compare("a"); len(got.Replicas) != 3 || len(got.Differing()) > 0 {
			t.Fatalf("comparison of equal replicas: %+v", got)
		}
		select {
		case <-alarm.seen:
			t.Fatal("an error was logged although no replica differs")
		default:
		}
		v, err := b.Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		v.Get("key").Value[0] ^= 1 // corrupt b in place; nothing reads this key concurrently
		if got := compare("c"); !slices.Equal(got.Differing(), []string{"b"}) {
			t.Fatalf("%v differ, want b", got.Differing())
		}
		select {
		case <-alarm.seen:
		default:
			t.Error("the difference was not logged")
		}
		if all := c.hosts["c"].Comparisons(); len(all) != 1 || !slices.Equal(all[0].Differing(), []string{"b"}) {
			t.Errorf("Comparisons() = %+v, want one in which b differs", all)
		}
	})
}

// The leader of a keyspace compares its replicas periodically.
func TestLeaderCompares(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.compareEvery = 50 * time.Millisecond
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		for !slices.ContainsFunc(c.hosts["a"].Comparisons(), func(c host.Comparison) bool { return c.Keyspace == "ks" }) {
			c.sleepOrFail(ctx, "nothing was compared")
		}
	})
}

// An unreachable replica is listed without a digest, and the others are still compared.
func TestCompareSkipsUnreachableReplica(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		replicaOf(t, ctx, c.hosts["c"], "ks") // wait for it to open
		c.stop("b")
		got, err := c.hosts["a"].Compare(ctx, "ks")
		if err != nil || len(got.Differing()) > 0 {
			t.Fatalf("%+v, %v", got, err)
		}
		for _, r := range got.Replicas {
			if (r.Server == "b") != (r.Why != "") {
				t.Errorf("%+v", r)
			}
		}
		if _, err := c.hosts["a"].Compare(ctx, "none"); !errors.Is(err, host.ErrNotFound) {
			t.Errorf("unknown keyspace: got %v, want ErrNotFound", err)
		}
	})
}

// A drained server cannot be added as a voter until it is undrained, and the error says
// how to do that.
func TestUndrain(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = true
		names := c.startAll("a", "b", "c")
		c.awaitRegistered(ctx, 3)
		first := c.create(ctx, "a", "ks", 1).Keyspace.Members[0].Server
		other := names[slices.IndexFunc(names, func(name string) bool { return name != first })]
		h := c.hosts[first]
		if err := h.Drain(ctx, other); err != nil {
			t.Fatal(err)
		}
		if _, err := h.AddVoter(ctx, "ks", other); !errors.Is(err, host.ErrConflict) || !strings.Contains(err.Error(), "decommission "+other+" --undo") {
			t.Fatalf("adding a drained server: got %v, want ErrConflict with the fix", err)
		}
		if err := h.TakeBack(ctx, other); err != nil {
			t.Fatal(err)
		}
		c.addVoter(ctx, first, "ks", other)
		if err := h.TakeBack(ctx, "unknown"); !errors.Is(err, host.ErrNotFound) {
			t.Errorf("unknown server: got %v, want ErrNotFound", err)
		}
	})
}
