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
	"github.com/meshkv/meshkv/internal/testnet"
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

// states are the files of a replica's snapshots, the oldest first.
func states(t *testing.T, n *node) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(n.dir, "g", "snapshots", "*", "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(found)
	return found
}

// A replica whose newest snapshot is damaged has all that it acknowledged from the older one and the log. If both are damaged it
// is not opened, and nothing is deleted.
func TestDamagedSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, []string{"g"}, func(cfg *group.Config) { cfg.TrailingLogs = 1 })
		defer c.stop()
		n := c.nodes[0]
		for round := range 3 {
			for i := range 5 {
				c.put("g", fmt.Sprintf("k%d%d=1", round, i))
			}
			c.cut("g", n)
		}
		c.put("g", "last=1")
		want := n.fsms["g"].state()
		c.close(n)
		flip(t, states(t, n)[1])
		c.start(n)
		c.put("g", "last=1") // and so all before is applied
		if got := n.fsms["g"].state(); len(got) != len(want) || !n.fsms["g"].restored {
			t.Errorf("got %q, from a snapshot: %v, want %q and one command more", got, n.fsms["g"].restored, want)
		}
		c.cut("g", n)
		c.close(n)
		files := states(t, n)
		if len(files) != 2 {
			t.Fatalf("got %q, want two snapshots", files)
		}
		for _, f := range files {
			flip(t, f)
		}
		if err := c.refused(n); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("with two damaged snapshots: %v", err)
		}
		if left := states(t, n); !slices.Equal(left, files) {
			t.Errorf("there is %q, want %q", left, files)
		}
		for _, f := range files {
			flip(t, f) // back
		}
		c.start(n)
	})
}

// refused is why the replica of a node that is stopped cannot be opened.
func (c *cluster) refused(n *node) error {
	c.t.Helper()
	store, err := logstore.Open(filepath.Join(n.dir, "raft.db"), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	log, err := store.Group("g")
	if err != nil {
		c.t.Fatal(err)
	}
	refusal := c.refusedWith(n, log)
	if err := store.Close(); err != nil {
		c.t.Fatal(err)
	}
	return refusal
}

// refusedWith is refused with a log, of a node whose replica is closed.
func (c *cluster) refusedWith(n *node, log logstore.Log) error {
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
	g, refusal := group.Open(group.Config{ID: n.id, Dir: filepath.Join(n.dir, "g"), Log: log, Transport: member, FSM: newKV()})
	if refusal == nil {
		must(g.Close(background))
	}
	must(wire.Close())
	must(ln.Close())
	return refusal
}
