package host_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// One byte that is different in one replica is found by the next comparison, which names its server. Writes go on meanwhile.
func TestReplicaThatDiffersIsNamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := bounded(t)
		c := newCluster(t)
		alarm := listenFor("replicas of a strong keyspace differ")
		c.logs = alarm
		c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		replicaOf(t, ctx, c.hosts["c"], "ks") // it may be opened a moment later
		a, b := replicaOf(t, ctx, c.hosts["a"], "ks"), replicaOf(t, ctx, c.hosts["b"], "ks")
		putKey(t, ctx, a, "key", "value")
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				default:
					putKey(t, ctx, a, "load", "x")
					time.Sleep(latency)
				}
			}
		}()
		defer func() { close(stop); <-stopped }()
		compare := func(at string) host.Comparison {
			t.Helper()
			got, err := c.hosts[at].Compare(ctx, "ks")
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range got.Replicas {
				if r.Digest == "" || r.Revision != got.Replicas[0].Revision {
					t.Fatalf("not all are compared: %+v", got)
				}
			}
			return got
		}
		if got := compare("a"); len(got.Replicas) != 3 || len(got.Differing()) > 0 {
			t.Fatalf("of equal replicas: %+v", got)
		}
		select {
		case <-alarm.heard:
			t.Fatal("an alarm, and nothing differs")
		default:
		}
		v, err := b.Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		v.Get("key").Value[0] ^= 1 // nobody reads it now
		if got := compare("c"); !slices.Equal(got.Differing(), []string{"b"}) {
			t.Fatalf("%v differ, want b", got.Differing())
		}
		select {
		case <-alarm.heard:
		default:
			t.Error("no alarm in the log")
		}
		if all := c.hosts["c"].Comparisons(); len(all) != 1 || !slices.Equal(all[0].Differing(), []string{"b"}) {
			t.Errorf("the server remembers %+v", all)
		}
	})
}

// The leader of a keyspace has its replicas compared without being asked.
func TestLeaderCompares(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := bounded(t)
		c := newCluster(t)
		c.compareEvery = 50 * time.Millisecond
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		for !slices.ContainsFunc(c.hosts["a"].Comparisons(), func(c host.Comparison) bool { return c.Keyspace == "ks" }) {
			if ctx.Err() != nil {
				t.Fatal("nothing was compared")
			}
			pause(ctx, 20*time.Millisecond)
		}
	})
}

// A replica that is not reached cannot say, and the others are compared.
func TestSilentReplicaCannotSay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := bounded(t)
		c := newCluster(t)
		c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		replicaOf(t, ctx, c.hosts["c"], "ks") // it may be opened a moment later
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
			t.Errorf("a keyspace that is not there: %v", err)
		}
	})
}

// A server that was emptied is refused as a voter, by an error that says how to take it back.
func TestDrainedServerIsTakenBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := bounded(t)
		c := newCluster(t)
		c.ownLog = true
		names := c.startAll("a", "b", "c")
		c.registered(ctx, 3)
		first := c.create(ctx, "a", "ks", 1).Keyspace.Members[0].Server
		other := names[slices.IndexFunc(names, func(name string) bool { return name != first })]
		h := c.hosts[first]
		if err := h.Drain(ctx, other); err != nil {
			t.Fatal(err)
		}
		if _, err := h.AddVoter(ctx, "ks", other); !errors.Is(err, host.ErrConflict) || !strings.Contains(err.Error(), "decommission "+other+" --undo") {
			t.Fatalf("a drained server: %v", err)
		}
		if err := h.TakeBack(ctx, other); err != nil {
			t.Fatal(err)
		}
		if _, err := h.AddVoter(ctx, "ks", other); err != nil {
			t.Fatal(err)
		}
		if err := h.AwaitVoter(ctx, "ks", other, true); err != nil {
			t.Fatal(err)
		}
		if err := h.TakeBack(ctx, "nobody"); !errors.Is(err, host.ErrNotFound) {
			t.Errorf("a server that is not there: %v", err)
		}
	})
}
