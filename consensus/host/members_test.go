package host_test

import (
	"context"
	"errors"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// quick is a policy with short timeouts for replacing dead voters.
var quick = placement.Policy{ReplaceAfter: 300 * time.Millisecond, GiveUpAfter: 2 * time.Second}

func members(e host.Entry) (names []string) {
	for _, m := range e.Keyspace.Members {
		if !m.Learner {
			names = append(names, m.ID)
		}
	}
	slices.Sort(names)
	return names
}

func (c *cluster) create(ctx context.Context, at, name string, voters int) host.Entry {
	c.t.Helper()
	e, err := c.hosts[at].Create(ctx, host.Spec{Name: name, Voters: voters, OwnLog: c.ownLog})
	if err != nil {
		c.t.Fatal(err)
	}
	return e
}

func TestDataSurvivesRestart(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], "ks"), "key", "before")
		for _, name := range names {
			c.stop(name)
		}
		for _, name := range names {
			c.start(name, names...)
		}
		for _, name := range names {
			v, err := replicaOf(t, ctx, c.hosts[name], "ks").Read(ctx)
			if err != nil {
				t.Fatalf("read at %s: %v", name, err)
			}
			if e := v.Get("key"); e == nil || string(e.Value) != "before" {
				t.Fatalf("%s lost the key: %v", name, e)
			}
		}
	})
}

func TestLeaderGone(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		for range 3 {
			leader := c.leaderOf(ctx, names[0], "ks")
			c.stop(leader)
			for _, name := range names {
				if name != leader {
					putKey(t, ctx, replicaOf(t, ctx, c.hosts[name], "ks"), "key", "without "+leader)
				}
			}
			c.start(leader, names...)
			v, err := replicaOf(t, ctx, c.hosts[leader], "ks").Read(ctx)
			if err != nil || string(v.Get("key").Value) != "without "+leader {
				t.Fatalf("stale or failed read after %s restarted: %v", leader, err)
			}
		}
	})
}

// A voter whose server stays down is replaced by a spare server, which receives all
// data.
func TestDeadVoterReplaced(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.policy = quick
		c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 3)
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], "ks"), "key", "value")
		c.start("d")
		c.stop("c")
		if err := c.hosts["a"].AwaitVoter(ctx, "ks", "d", true); err != nil {
			t.Fatal(err)
		}
		if err := c.hosts["a"].AwaitVoter(ctx, "ks", "c", false); err != nil {
			t.Fatal(err)
		}
		v, err := replicaOf(t, ctx, c.hosts["d"], "ks").Read(ctx)
		if err != nil || string(v.Get("key").Value) != "value" {
			t.Fatalf("at d: %v", err)
		}
	})
}

// A server that returns with an empty disk joins under a new replica ID, and its old
// replica is removed. It does not bootstrap the group again.
func TestLostDiskReplaced(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.policy = quick
		names := c.startAll("a", "b", "c")
		before := members(c.create(ctx, "a", "ks", 3))
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], "ks"), "key", "value")
		c.stop("c")
		c.wipe("c")
		c.start("c", names...)
		for {
			e, _ := c.hosts["a"].Entry("ks")
			now := members(e)
			if len(now) == 3 && e.Keyspace.Change == nil && !slices.Equal(now, before) {
				break
			}
			c.sleepOrFail(ctx, "members are %v, before %v, change %+v", now, before, e.Keyspace.Change)
		}
		v, err := replicaOf(t, ctx, c.hosts["c"], "ks").Read(ctx)
		if err != nil || string(v.Get("key").Value) != "value" {
			t.Fatalf("at c: %v", err)
		}
	})
}

// awaitRegistered waits until the placement table has at least n servers.
func (c *cluster) awaitRegistered(ctx context.Context, n int) {
	for len(c.servers(ctx)) < n {
		wait.Sleep(ctx, 20*time.Millisecond)
	}
}

// servers returns the keys of the servers in the placement table.
func (c *cluster) servers(ctx context.Context) []string {
	c.t.Helper()
	r := replicaOf(c.t, ctx, c.hosts["a"], host.System)
	v, err := r.Read(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	res, err := v.Range(&machine.Get{Span: machine.Prefix("servers/"), KeysOnly: true})
	if err != nil {
		c.t.Fatal(err)
	}
	var names []string
	for _, e := range res.Entries {
		names = append(names, e.Key)
	}
	return names
}

func TestVotersByCommand(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.create(ctx, "a", "ks", 1)
		e, _ := c.hosts["a"].Entry("ks")
		first := placement.NodeOf(members(e)[0])
		r := replicaOf(t, ctx, c.hosts[first], "ks")
		stopWriting := keepWriting(t, ctx, r, 10*time.Millisecond)
		for _, name := range names {
			if name == first {
				continue
			}
			c.addVoter(ctx, "b", "ks", name)
		}
		if stopWriting() == 0 {
			t.Fatal("no write succeeded during the membership changes")
		}
		if _, err := c.hosts["a"].AddVoter(ctx, "ks", "unknown"); !errors.Is(err, host.ErrNotFound) {
			t.Fatalf("unknown server: %v", err)
		}
	})
}

// If the response to a removal is lost, the caller gets an unknown outcome rather than
// ErrNotFound from the retry.
func TestRemovalWithLostAnswer(t *testing.T) {
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := []string{"a", "b", "c", "d"}
		for _, name := range names {
			c.start(name, names[:3]...)
		}
		c.awaitRegistered(ctx, 4)
		for {
			c.create(ctx, "a", "ks", 3)
			system, _ := c.hosts["a"].Entry(host.System)
			asks := slices.IndexFunc(names, func(name string) bool { // find a server outside the system group
				return !slices.ContainsFunc(members(system), func(id string) bool { return placement.NodeOf(id) == name })
			})
			if asks < 0 { // the fourth server is joining it
				wait.Sleep(ctx, 20*time.Millisecond)
				continue
			}
			c.loseNextReply.Store(names[asks])
			if _, err := c.hosts[names[asks]].Remove(ctx, "ks"); errors.Is(err, group.ErrUnknownOutcome) {
				return
			} else if err != nil {
				t.Fatalf("removal: %v, want an unknown outcome", err)
			} // otherwise another call's response was lost; try again
		}
	})
}

// Draining does not wait for the settling period, even if a command left the keyspace
// with one voter too many and there is no spare server.
func TestDrainWhileVotersSettle(t *testing.T) {
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := []string{"a", "b", "c"}
		for _, name := range append(names, "d") {
			c.start(name, names...)
		}
		c.awaitRegistered(ctx, 4)
		c.create(ctx, "a", "ks", 3)
		for _, name := range append(names, "d") {
			c.addVoter(ctx, "a", "ks", name)
		}
		c.drain(ctx, "a", "b")
	})
}

// A server stops watching the placement table once its replica of the system group is
// closed.
func TestDrainedServerStopsWatchingPlacementTable(t *testing.T) { // not parallel, because it counts goroutines
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := []string{"a", "b", "c"}
		for _, name := range append(names, "d") {
			c.start(name, names...)
		}
		c.awaitRegistered(ctx, 4)
		followers := func() int {
			var stacks strings.Builder
			if err := pprof.Lookup("goroutine").WriteTo(&stacks, 2); err != nil {
				t.Fatal(err)
			}
			return strings.Count(stacks.String(), "\ngithub.com/meshkv/meshkv/consensus/host.(*Host).learnTable(")
		}
		c.drain(ctx, "a", "c")
		for followers() != 3 { // one for each voter, with d in place of c
			c.sleepOrFail(ctx, "%d servers follow the placement table, want the 3 voters of the system group", followers())
		}
	})
}

// After a permanent loss of quorum, the group is recovered from the survivor and
// reissues no revision. Voters of the old group that return are rejected, and can only
// rejoin as new members.
func TestRecoverAfterPermanentQuorumLoss(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		// With one replica in each zone, two of the keyspace's three voters are outside
		// the system group.
		c.startInThreeZones(ctx)
		c.create(ctx, "a", "ks", 3)
		e, _ := c.hosts["a"].Entry("ks")
		voters := members(e)
		var outside []string
		for _, id := range voters {
			if n := placement.NodeOf(id); n == "d" || n == "e" {
				outside = append(outside, n)
			}
		}
		if len(outside) < 2 {
			t.Fatalf("placement chose %v, not one in each zone", voters)
		}
		var survivor string
		for _, id := range voters {
			if n := placement.NodeOf(id); !slices.Contains(outside, n) {
				survivor = n
			}
		}
		r := replicaOf(t, ctx, c.hosts[survivor], "ks")
		before := putKey(t, ctx, r, "key", "value")
		if _, err := c.hosts["a"].Recover(ctx, "ks", survivor); !errors.Is(err, host.ErrConflict) {
			t.Fatalf("recovery while all are alive: %v", err)
		}
		for _, name := range outside {
			c.stop(name)
		}
		got, err := c.hosts["b"].Recover(ctx, "ks", survivor)
		if err != nil {
			t.Fatal(err)
		}
		r = replicaOf(t, ctx, c.hosts[survivor], "ks")
		after := putKey(t, ctx, r, "key2", "value")
		if after.Revision <= before.Revision || got.Entry.Keyspace.Epoch == e.Keyspace.Epoch {
			t.Fatalf("revision %d after %d, epoch %d after %d", after.Revision, before.Revision, got.Entry.Keyspace.Epoch, e.Keyspace.Epoch)
		}
		v, err := r.Read(ctx)
		if err != nil || v.Get("key") == nil {
			t.Fatalf("the survivor lost its data: %v", err)
		}
		for _, name := range outside {
			h := c.start(name)
			for { // wait until it drops its old replica, whether or not it rejoins
				if run, ok := h.Replica("ks"); !ok || run.View().Get("key2") != nil {
					break
				}
				c.sleepOrFail(ctx, "%s still runs its old replica", name)
			}
		}
	})
}

// A server that is killed after the first step of a recovery completes the recovery on
// restart, before the placement table records it.
func TestInterruptedRecovery(t *testing.T) {
	t.Parallel()
	t.Run("shared log", func(t *testing.T) { testInterruptedRecovery(t, false) })
	t.Run("own log", func(t *testing.T) { testInterruptedRecovery(t, true) })
}

func testInterruptedRecovery(t *testing.T, ownLog bool) {
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = ownLog
		names := c.startInThreeZones(ctx)
		e := c.create(ctx, "a", "ks", 3)
		i := slices.IndexFunc(e.Keyspace.Members, func(m placement.Replica) bool { return slices.Contains(names, m.Server) })
		self := e.Keyspace.Members[i]
		before := putKey(t, ctx, replicaOf(t, ctx, c.hosts[self.Server], "ks"), "key", "value")
		log := "ks"
		if !ownLog {
			log = e.Keyspace.Log
		}
		for { // wait for the newest entry, which records the group as started
			now, _ := c.hosts[self.Server].Entry(log)
			if now.Keyspace.Started {
				e = now
				break
			}
			c.sleepOrFail(ctx, "the keyspace was never recorded as started")
		}
		c.stop("d")
		c.stop("e")
		c.stop(self.Server)
		next := placement.Recover(e.Keyspace, self)
		file := c.identityFile(self.Server)
		file["stores"].(map[string]any)[log+"#1"] = next.Group()
		file["recoveries"] = map[string]any{log + "#1": map[string]any{"entry": e, "next": next}}
		c.writeIdentityFile(self.Server, file)
		c.start(self.Server, names...)
		r := replicaOf(t, ctx, c.hosts[self.Server], "ks")
		after := putKey(t, ctx, r, "key2", "value")
		v, err := r.Read(ctx)
		if err != nil || v.Get("key") == nil || after.Revision <= before.Revision+1 {
			t.Fatalf("revision %d after %d, %v", after.Revision, before.Revision, err)
		}
	})
}
