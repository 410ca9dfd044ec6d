package group_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/storage"
)

// flip changes a bit in the middle of a file.
func flip(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// snapshotFiles returns the state files of a node's snapshots, oldest first.
func snapshotFiles(t *testing.T, n *node) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(n.dir, "g", "snapshots", "*", "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(found)
	return found
}

// If the newest snapshot is damaged, a replica recovers all acknowledged entries from
// the older snapshot and the log. If both are damaged, Open fails and deletes nothing.
func TestDamagedSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, []string{"g"}, func(cfg *group.Config) { cfg.TrailingLogs = 1 })
		n := c.nodes[0]
		for round := range 3 {
			for i := range 5 {
				c.put("g", fmt.Sprintf("k%d%d=1", round, i))
			}
			c.compact("g", n)
		}
		c.put("g", "last=1")
		want := n.fsms["g"].state()
		c.close(n)
		flip(t, snapshotFiles(t, n)[1])
		c.start(n)
		c.put("g", "last=1") // once this is applied, so are all earlier entries
		if got := n.fsms["g"].state(); len(got) != len(want) || !n.fsms["g"].restored {
			t.Errorf("got %q (restored from a snapshot: %v), want %q plus one command", got, n.fsms["g"].restored, want)
		}
		c.compact("g", n)
		c.close(n)
		files := snapshotFiles(t, n)
		if len(files) != 2 {
			t.Fatalf("got %q, want two snapshots", files)
		}
		for _, f := range files {
			flip(t, f)
		}
		if err := c.openError(n); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("with two damaged snapshots: %v", err)
		}
		if left := snapshotFiles(t, n); !slices.Equal(left, files) {
			t.Errorf("snapshot files are %q, want %q", left, files)
		}
		for _, f := range files {
			flip(t, f) // undo the damage
		}
		c.start(n)
	})
}

// openError tries to open the replica of a stopped node, and returns the error from
// Open.
func (c *cluster) openError(n *node) error {
	c.t.Helper()
	store, err := logstore.Open(filepath.Join(n.dir, "raft.db"), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	log, err := store.Group("g")
	if err != nil {
		c.t.Fatal(err)
	}
	openErr := c.openErrorWithLog(n, log)
	if err := store.Close(); err != nil {
		c.t.Fatal(err)
	}
	return openErr
}

// openErrorWithLog is like openError, but uses the given log. The node's replica must
// be closed.
func (c *cluster) openErrorWithLog(n *node, log logstore.Log) error {
	c.t.Helper()
	must := func(err error) {
		if err != nil {
			c.t.Fatal(err)
		}
	}
	ln, err := testnet.New(1).Host(n.id).Listen()
	must(err)
	mux := streams.New(ln, c.network.Host(n.id).Dial)
	wire, err := raftnet.Open(mux, nil)
	must(err)
	member, err := wire.Member("g", n.id)
	must(err)
	g, openErr := group.Open(group.Config{ID: n.id, Dir: filepath.Join(n.dir, "g"), Log: log, Transport: member, FSM: newKV()})
	if openErr == nil {
		must(g.Close(background))
	}
	must(wire.Close())
	must(ln.Close())
	return openErr
}
