package host_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/placement"
)

// A replica whose snapshots are damaged leaves its group and comes back with the data of the others, while everything else of its
// server goes on.
func TestDamagedReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := bounded(t)
		c := newCluster(t)
		names := c.startAll("a", "b", "c")
		c.registered(ctx, len(names))
		for _, ks := range []string{"spoiled", "whole"} {
			if _, err := c.hosts["a"].Create(ctx, host.Spec{Name: ks, Voters: 3, OwnLog: true}); err != nil {
				t.Fatal(err)
			}
		}
		r := replicaOf(t, ctx, c.hosts["b"], "spoiled")
		for range 2 {
			putKey(t, ctx, r, "key", "value")
			if err := r.Group().Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
		c.stop("b")
		files, err := filepath.Glob(filepath.Join(c.dir, "b", "groups", "spoiled#*", "snapshots", "*", "state.bin"))
		if err != nil || len(files) != 2 {
			t.Fatalf("got snapshots %q, %v", files, err)
		}
		for _, f := range files {
			if err := os.Truncate(f, 10); err != nil {
				t.Fatal(err)
			}
		}
		c.emptyLog("b", "spoiled#1") // as after a snapshot that came from a leader
		b := c.start("b", names...)
		replicaOf(t, ctx, b, "whole")
		v, err := replicaOf(t, ctx, b, "spoiled").Read(ctx) // once it is opened anew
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

// emptyLog deletes the entries in a log of a server that does not run.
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

// A damaged replica is removed by a change of its own, unless nobody else has the data.
func TestWithoutDamaged(t *testing.T) {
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
		removing bool // afterwards
		err      error
	}{
		"member":         {k: placement.Keyspace{Members: members("a/1", "b/1")}, removing: true},
		"being removed":  {k: placement.Keyspace{Members: members("a/1", "b/1"), Change: change("", "a/1")}, removing: true},
		"removed":        {k: placement.Keyspace{Members: members("b/1")}},
		"being added":    {k: placement.Keyspace{Members: members("b/1"), Change: change("a/1", "")}, removing: true},
		"the only one":   {k: placement.Keyspace{Members: members("a/1")}, err: host.ErrConflict},
		"another change": {k: placement.Keyspace{Members: members("a/1", "b/1"), Change: change("c/1", "")}, err: host.ErrBusy},
	} {
		removing, err := host.WithoutDamaged(test.k, "a/1")
		if removing != test.removing || !errors.Is(err, test.err) {
			t.Errorf("%s: removing %v, %v, want %v, %v", name, removing, err, test.removing, test.err)
		}
	}
}
