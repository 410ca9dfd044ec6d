package host_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/placement"
)

// A replica with damaged snapshots is removed from its group and rebuilt from the other
// replicas. The server's other groups keep running.
func TestDamagedReplica(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a", "b", "c")
		c.awaitRegistered(ctx, len(names))
		for _, ks := range []string{"spoiled", "whole"} {
			if _, err := c.hosts["a"].Create(ctx, host.Spec{Name: ks, Voters: 3, OwnLog: true}); err != nil {
				t.Fatal(err)
			}
		}
		files := c.stopAndDamage(ctx, "b", "spoiled")
		b := c.start("b", names...)
		replicaOf(t, ctx, b, "whole")
		v, err := replicaOf(t, ctx, b, "spoiled").Read(ctx) // waits until the replica has been rebuilt
		if err != nil || v.Get("key") == nil {
			t.Errorf("the key is gone: %v", err)
		}
		if err := b.AwaitVoter(ctx, "spoiled", "b", true); err != nil {
			t.Error(err)
		}
		for _, f := range files {
			if _, err := os.Stat(f); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s is still there: %v", f, err)
			}
		}
	})
}

// Nothing can rebuild a damaged sole voter. Its warning lasts until a forced recovery, and no longer.
func TestDamagedSoleVoter(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		names := c.startAll("a")
		c.awaitRegistered(ctx, len(names))
		if _, err := c.hosts["a"].Create(ctx, host.Spec{Name: "spoiled", Voters: 1, OwnLog: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // until the placement table has recorded that the group has started
		c.stopAndDamage(ctx, "a", "spoiled")
		a := c.start("a", names...)
		time.Sleep(10 * time.Second)
		if faults := a.Faults(); len(faults) != 1 {
			t.Fatalf("got the faults %v, want one", faults)
		}
		if _, err := a.RecoverAll(ctx, host.RecoverOptions{Servers: names, Force: true, Upgraded: true}); err != nil {
			t.Fatal(err)
		}
		putKey(t, ctx, replicaOf(t, ctx, a, "spoiled"), "key", "restored")
		if faults := a.Faults(); len(faults) != 0 {
			t.Errorf("after the recovery, got the faults %v", faults)
		}
	})
}

// stopAndDamage stops a server, and truncates the snapshots of its replica. It returns their file names.
func (c *cluster) stopAndDamage(ctx context.Context, server, keyspace string) []string {
	t := c.t
	t.Helper()
	r := replicaOf(t, ctx, c.hosts[server], keyspace)
	for range 2 {
		putKey(t, ctx, r, "key", "value")
		if err := r.Group().Snapshot(); err != nil {
			t.Fatal(err)
		}
	}
	c.stop(server)
	files, err := filepath.Glob(filepath.Join(c.dir, server, "groups", keyspace+"#*", "snapshots", "*", "state.bin"))
	if err != nil || len(files) != 2 {
		t.Fatalf("got snapshots %q, %v", files, err)
	}
	for _, f := range files {
		if err := os.Truncate(f, 10); err != nil {
			t.Fatal(err)
		}
	}
	c.emptyLog(server, keyspace+"#1") // as after installing a snapshot from the leader
	return files
}

// emptyLog deletes all entries from a Raft log of a stopped server.
func (c *cluster) emptyLog(server, name string) {
	c.t.Helper()
	engine, err := logstore.OpenEngine(c.logStore, filepath.Join(c.dir, server), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	log, err := engine.Group(name)
	if err != nil {
		c.t.Fatal(err)
	}
	last, err := log.LastIndex()
	if err := errors.Join(err, log.DeleteRange(1, last), engine.Close()); err != nil {
		c.t.Fatal(err)
	}
}

// A damaged replica is removed by a dedicated change, unless it is the only voter.
func TestPlanRemovalOfDamagedReplica(t *testing.T) {
	members := func(ids ...string) (all []placement.Replica) {
		for _, id := range ids {
			all = append(all, placement.Replica{Server: placement.NodeOf(id), ID: id})
		}
		return all
	}
	change := func(add, remove string) *placement.Change {
		c := &placement.Change{}
		if add != "" {
			c.Add = members(add)
		}
		if remove != "" {
			c.Remove = []string{remove}
		}
		return c
	}
	for name, test := range map[string]struct {
		k        placement.Keyspace
		group    string // the damaged replica's; an older server sends none
		removing bool   // the replica is being removed afterward
		err      error
	}{
		"member":         {k: placement.Keyspace{Members: members("a/1", "b/1")}, removing: true},
		"being removed":  {k: placement.Keyspace{Members: members("a/1", "b/1"), Change: change("", "a/1")}, removing: true},
		"removed":        {k: placement.Keyspace{Members: members("b/1")}},
		"being added":    {k: placement.Keyspace{Members: members("b/1"), Change: change("a/1", "")}, removing: true},
		"the only one":   {k: placement.Keyspace{Members: members("a/1")}, err: host.ErrConflict},
		"same group":     {k: placement.Keyspace{Name: "k", Gen: 1, Members: members("a/1", "b/1")}, group: "k#1.0", removing: true},
		"recovered":      {k: placement.Keyspace{Name: "k", Gen: 1, Epoch: 1, Members: members("a/1", "b/1")}, group: "k#1.0"},
		"another change": {k: placement.Keyspace{Members: members("a/1", "b/1"), Change: change("c/1", "")}, err: host.ErrBusy},
	} {
		removing, err := host.WithoutDamaged(test.k, test.group, "a/1")
		if removing != test.removing || !errors.Is(err, test.err) {
			t.Errorf("%s: removing %v, %v, want %v, %v", name, removing, err, test.removing, test.err)
		}
	}
}
