package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// putTen writes the keys k0 to k9, with values that name the keyspace and the key.
func putTen(t *testing.T, m *nodetest.Machine, keyspace string) {
	t.Helper()
	for i := range 10 {
		mustPut(t, open(t, m, keyspace), fmt.Sprint("k", i), fmt.Sprintf("value of %s/k%d", keyspace, i), nil)
	}
}

// stopAndDamage stops a node once its values are in the database file, and damages the value of one key.
func stopAndDamage(t *testing.T, m *nodetest.Machine, key string) {
	t.Helper()
	path := filepath.Join(m.Disk.Dir, "meshkv.db")
	nodetest.Await(t, "a checkpoint", func() bool { return bytes.Contains(must(os.ReadFile(path)), []byte("value of "+key)) })
	nodetest.Settle(30 * time.Second)
	m.Stop()
	intact := must(os.ReadFile(path))
	damaged := bytes.ReplaceAll(intact, []byte("value of "+key), []byte("valte of "+key))
	if err := os.WriteFile(path, damaged, 0o600); err != nil || bytes.Equal(intact, damaged) {
		t.Fatalf("%s was not damaged: %v", key, err)
	}
}

func wantKeys(t *testing.T, m *nodetest.Machine, keyspace string, want int) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		got := 0
		for _, err := range open(t, m, keyspace).List(t.Context(), "", nil) {
			if got++; err != nil {
				return err
			}
		}
		if got != want {
			return fmt.Errorf("%s has %d keys in %s, want %d", m.Name(), got, keyspace, want)
		}
		return nil
	})
}

// wantRefusal starts a node twice, because the first refusal must not clear the way.
func wantRefusal(t *testing.T, m *nodetest.Machine, reason string) {
	t.Helper()
	for range 2 {
		err := m.TryStart()
		if !errors.Is(err, node.ErrDamaged) || !errors.Is(err, node.ErrDataDir) {
			t.Fatalf("got %v, want a refusal to start", err)
		}
		if !strings.Contains(err.Error(), reason) || !strings.Contains(err.Error(), "meshkv salvage "+m.Disk.Dir) {
			t.Fatalf("got %v, want %q and the command that salvages", err, reason)
		}
	}
}

func warnsOfDamage(t *testing.T, m *nodetest.Machine) bool {
	t.Helper()
	return slices.ContainsFunc(statusOf(t, m).Problems(), func(p client.Problem) bool { return p.Code == problem.StoreDamaged })
}

func TestLoneNodeWithDamagedStore(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "n1"})
		putTen(t, m, "a")
		putTen(t, m, "b")
		stopAndDamage(t, m, "a/k5")
		wantRefusal(t, m, "1 value in keyspace a")

		r, err := node.Salvage(t.Context(), m.Disk.Dir)
		if err != nil || r.Kept["a"] != 9 || r.Kept["b"] != 10 || !strings.Contains(r.Lost, `"k5"`) {
			t.Fatalf("got %+v, %v", r, err)
		}
		m.Start()
		nodetest.AwaitReady(t, m)
		wantKeys(t, m, "a", 9)
		wantKeys(t, m, "b", 10)
		m.Restart()
		backup, err := m.Node.Backup(t.Context(), io.Discard, nil)
		if err != nil || backup.Keys != 19 || !strings.Contains(fmt.Sprint(backup.Warnings), "damaged") {
			t.Errorf("backup: got %+v, %v, want 19 keys and a warning", backup, err)
		}
		if !warnsOfDamage(t, m) {
			t.Error("no warning while the damaged files exist")
		}
		if err := os.RemoveAll(r.DamagedFiles); err != nil || warnsOfDamage(t, m) {
			t.Errorf("the warning outlives the damaged files: %v", err)
		}

		// A node that joins later receives the salvaged data.
		late := c.Start(node.Config{Name: "n2", Join: []string{m.Node.MeshAddr()}})
		nodetest.AwaitConverged(t, "a", m, late)
		wantKeys(t, late, "a", 9)
	})
}

func TestBackupOfNothingAfterDamage(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "n1"})
		putTen(t, m, "a")
		nodetest.Settle(30 * time.Second)
		m.Stop()
		if err := os.Truncate(filepath.Join(m.Disk.Dir, "meshkv.db"), 0); err != nil {
			t.Fatal(err)
		}
		wantRefusal(t, m, "whole keyspaces")
		must(node.Salvage(t.Context(), m.Disk.Dir))
		m.Start()
		nodetest.AwaitReady(t, m)
		if r, err := m.Node.Backup(t.Context(), io.Discard, nil); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("got %+v, %v, want an error", r, err)
		}
	})
}

// The peer restores the lost value, and receives what only the damaged node had.
func TestDamagedStoreKeepsUnreplicatedWrites(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		n1 := c.Start(node.Config{Name: "n1", Keyspaces: []string{"a"}})
		n2 := c.Start(node.Config{Name: "n2", Join: []string{n1.Node.MeshAddr()}})
		nodetest.AwaitReady(t, n1, n2)
		putTen(t, n2, "a")
		putTen(t, n2, "own")
		nodetest.AwaitConverged(t, "a", n1, n2)
		c.Net.Isolate("n2")
		mustPut(t, open(t, n2, "a"), "unsent", "1", nil)
		mustDelete(t, open(t, n1, "a"), "k0")
		stopAndDamage(t, n2, "a/k5")

		n2.Start()
		nodetest.Settle(time.Minute)
		if _, err := open(t, n2, "a").Get(within(t, time.Second), "k5", nil); errors.Is(err, client.ErrNotFound) || len(n2.Node.NotReady()) == 0 {
			t.Errorf("before it has reached its peer, the node is ready or denies the lost key: %v", err)
		}
		c.Net.Heal()
		nodetest.AwaitConverged(t, "a", n1, n2)
		for _, m := range c.Machines() {
			awaitValue(t, open(t, m, "a"), "k5", "value of a/k5")
			awaitValue(t, open(t, m, "a"), "unsent", "1")
			wantKeys(t, m, "a", 10)
		}
		wantKeys(t, n2, "own", 10)
		if !warnsOfDamage(t, n2) {
			t.Error("no warning")
		}

		stopAndDamage(t, n2, "own/k1")
		wantRefusal(t, n2, "No other member has a replica of own")
	})
}

func TestDatabaseFileLostBesidePeer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Agents: 2})
		m := machines[0] // has no seeds
		putTen(t, m, "a")
		nodetest.Settle(30 * time.Second)
		m.Stop()
		if err := os.Remove(filepath.Join(m.Disk.Dir, "meshkv.db")); err != nil {
			t.Fatal(err)
		}
		m.Start()
		wantKeys(t, m, "a", 10)
	})
}

// A removed member does not count as a replica. If it returns all the same, it restores the lost
// value instead of losing its own copy.
func TestDamagedStoreAfterPeersAreGone(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Agents: 2})
		m, gone := machines[0], machines[1]
		putTen(t, m, "a")
		nodetest.AwaitConverged(t, "a", m, gone)
		gone.Stop()
		nodetest.AwaitNil(t, func() error { return m.Node.ForceLeave(t.Context(), gone.Name()) })
		stopAndDamage(t, m, "a/k5")
		wantRefusal(t, m, "No other member has this node's data")
		must(node.Salvage(t.Context(), m.Disk.Dir))
		m.Start()
		wantKeys(t, m, "a", 9)
		gone.Start()
		nodetest.AwaitConverged(t, "a", m, gone)
		wantKeys(t, m, "a", 10)
	})
}

func TestOnlyReplicaOfJoinedKeyspaceIsLost(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		n1 := c.Start(node.Config{Name: "n1", Keyspaces: []string{"a"}})
		n2 := c.Start(node.Config{Name: "n2", Keyspaces: []string{"a"}, Join: []string{n1.Node.MeshAddr()}})
		nodetest.AwaitReady(t, n1, n2)
		must(0, node.RecordJoin(n2.Node, "own"))
		putTen(t, n2, "own")
		stopAndDamage(t, n2, "own/k0")
		db := must(bolt.Open(filepath.Join(n2.Disk.Dir, "meshkv.db"), 0o600, nil))
		must(0, db.Update(func(tx *bolt.Tx) error { return tx.Bucket([]byte("keyspaces")).DeleteBucket([]byte("own")) }))
		must(0, db.Close())
		wantRefusal(t, n2, "No other member has a replica of own")
	})
}
