package host_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// Keyspaces in a shared log have separate data and revisions. A keyspace that is
// removed and re-created starts empty, in the same log.
func TestSharedLog(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		log := ""
		for i := range 5 {
			ks := fmt.Sprintf("ks%d", i)
			e := c.create(ctx, names[i%3], ks, 3)
			if log == "" {
				log = e.Keyspace.Log
			}
			if log == "" || e.Keyspace.Log != log {
				t.Fatalf("%s is in the log %q, the first one in %q", ks, e.Keyspace.Log, log)
			}
			d := putKey(t, ctx, replicaOf(t, ctx, c.hosts[names[i%3]], ks), "key", ks)
			if d.Revision != 2 {
				t.Errorf("%s: the first put has revision %d", ks, d.Revision)
			}
		}
		if d, err := c.hosts["a"].Describe(ctx, log); err != nil || d.Leader == "" || len(d.Beside) != 5 {
			t.Errorf("the log itself: %+v, %v", d, err)
		}
		own, err := c.hosts["a"].Create(ctx, host.Spec{Name: "own", Voters: 3, OwnLog: true})
		if err != nil || own.Keyspace.Log != "" {
			t.Fatalf("a keyspace with its own log: %+v, %v", own.Keyspace, err)
		}
		if _, err := c.hosts["b"].Remove(ctx, "ks0"); err != nil {
			t.Fatal(err)
		}
		again := c.create(ctx, "b", "ks0", 3)
		if again.Keyspace.Gen != 2 || again.Keyspace.Log != log {
			t.Fatalf("ks0 again: %+v", again.Keyspace)
		}
		for _, at := range names {
			for i := range 5 {
				ks := fmt.Sprintf("ks%d", i)
				v, err := replicaOf(t, ctx, c.hosts[at], ks).Read(ctx)
				if err != nil {
					t.Fatalf("read %s at %s: %v", ks, at, err)
				}
				e := v.Get("key")
				if i == 0 && e != nil || i > 0 && (e == nil || string(e.Value) != ks) {
					t.Errorf("%s at %s has %v", ks, at, e)
				}
			}
		}
	})
}

// startInThreeZones starts the bootstrap servers a, b and c in one zone, and d and e in a
// zone each. Every other three-voter group therefore has replicas on both d and e.
func (c *cluster) startInThreeZones(ctx context.Context) (bootstrap []string) {
	c.zones = map[string]string{"a": "x", "b": "x", "c": "x", "d": "y", "e": "z"}
	bootstrap = c.startAll("a", "b", "c")
	c.start("d")
	c.start("e")
	c.awaitRegistered(ctx, 5)
	return bootstrap
}

// A keyspace is not created in a log that has lost its majority.
func TestCreateSkipsLogWithoutMajority(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.startInThreeZones(ctx)
		first := c.create(ctx, "a", "first", 3)
		c.stop("d")
		c.stop("e")
		second := c.create(ctx, "a", "second", 3)
		if second.Keyspace.Log == first.Keyspace.Log {
			t.Errorf("both are in %s", first.Keyspace.Log)
		}
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["b"], "second"), "key", "value")
	})
}

// A keyspace that was created while the survivor was down starts empty after the
// recovery, and reissues no revision.
func TestRecoveryOfKeyspaceUnknownToSurvivor(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startInThreeZones(ctx)
		e := c.create(ctx, "a", "first", 3)
		i := slices.IndexFunc(e.Keyspace.Members, func(m placement.Replica) bool { return slices.Contains(names, m.Server) })
		survivor := e.Keyspace.Members[i].Server
		c.stop(survivor)
		if late := c.create(ctx, "d", "late", 3); late.Keyspace.Log != e.Keyspace.Log {
			t.Fatalf("late is in %q, first in %q", late.Keyspace.Log, e.Keyspace.Log)
		}
		r := replicaOf(t, ctx, c.hosts["d"], "late")
		putKey(t, ctx, r, "key", "lost")
		before := putKey(t, ctx, r, "key", "lost")
		c.stop("d")
		c.stop("e")
		c.start(survivor, names...)
		replicaOf(t, ctx, c.hosts[survivor], "late")
		if _, err := c.hosts[survivor].Recover(ctx, "first", survivor); err != nil {
			t.Fatal(err)
		}
		r = replicaOf(t, ctx, c.hosts[survivor], "late")
		if after := putKey(t, ctx, r, "key", "new"); after.Revision <= before.Revision {
			t.Errorf("revision %d is not above %d from before the recovery", after.Revision, before.Revision)
		}
	})
}

// After two of three servers are lost, the placement table is recovered first, and then the
// shared log with all its keyspaces.
func TestRecoveryOfPlacementTableAndLog(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		before := make(map[string]machine.Revision)
		for _, ks := range []string{"one", "two"} {
			c.create(ctx, "a", ks, 3)
			before[ks] = putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], ks), "key", ks).Revision
		}
		d := c.start("d")
		c.stop("b")
		c.stop("c")
		for _, name := range []string{host.System, "one"} {
			if _, err := c.hosts["a"].Recover(ctx, name, "a"); err != nil {
				t.Fatalf("recover %s: %v", name, err)
			}
		}
		for ks, last := range before {
			r := replicaOf(t, ctx, c.hosts["a"], ks)
			if d := putKey(t, ctx, r, "more", ks); d.Revision <= last {
				t.Errorf("%s: revision %d after %d", ks, d.Revision, last)
			}
			if e := r.View().Get("key"); e == nil || string(e.Value) != ks {
				t.Errorf("%s lost the survivor's data: %v", ks, e)
			}
		}
		// The recovery is published, so that the lost servers drop their old replicas
		// if they return.
		for _, name := range []string{host.System, "one"} {
			for {
				if e, ok := d.Entry(name); ok && e.Keyspace.Epoch > 0 && e.After(host.Entry{Revision: 2 * machine.RevisionsPerEpoch}) {
					break
				}
				c.sleepOrFail(ctx, "the recovery of %s was not published", name)
			}
		}
		for _, name := range []string{"b", "c"} {
			h := c.start(name, names...)
			for {
				if r, ok := h.Replica("one"); !ok || r.View().Get("more") != nil {
					break
				}
				c.sleepOrFail(ctx, "%s still runs its old replica", name)
			}
		}
	})
}
