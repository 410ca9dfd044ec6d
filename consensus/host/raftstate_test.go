package host_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

// files returns the files of a server that match a pattern. There must be some.
func (c *cluster) files(server, pattern string) []string {
	c.t.Helper()
	paths, err := filepath.Glob(filepath.Join(c.dir, server, pattern))
	if err != nil || len(paths) == 0 {
		c.t.Fatalf("no %s at %s: %v", pattern, server, err)
	}
	return paths
}

func (c *cluster) remove(server, pattern string) {
	c.t.Helper()
	for _, path := range c.files(server, pattern) {
		if err := os.RemoveAll(path); err != nil {
			c.t.Fatal(err)
		}
	}
}

// identityFile returns a server's identity file, without the given fields.
func (c *cluster) identityFile(server string, without ...string) (file map[string]any) {
	c.t.Helper()
	b, err := os.ReadFile(c.files(server, "server.json")[0])
	if err := errors.Join(err, json.Unmarshal(b, &file)); err != nil {
		c.t.Fatal(err)
	}
	for _, field := range without {
		delete(file, field)
	}
	return file
}

func (c *cluster) writeIdentityFile(server string, file map[string]any) {
	c.t.Helper()
	b, err := json.Marshal(file)
	if err := errors.Join(err, os.WriteFile(c.files(server, "server.json")[0], b, 0o600)); err != nil {
		c.t.Fatal(err)
	}
}

// downgrade rewrites the identity file as the released versions wrote it.
func (c *cluster) downgrade(server string) {
	c.t.Helper()
	c.writeIdentityFile(server, c.identityFile(server, "logs", "joined"))
}

// A write is on a and b only. If b loses part of its Raft state and then votes for c,
// the write is lost.
func TestServerWithoutItsRaftStateDoesNotVote(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		kind     logstore.Kind
		released bool
		remove   string
	}{
		{name: "all segments", remove: "raft-log/*.seg"},
		{name: "all segments of a released version", released: true, remove: "raft-log/*.seg"},
		{name: "log directory", remove: "raft-log"},
		{name: "identity file", remove: "server.json"},
		{name: "one boltdb file", kind: logstore.BoltDB, remove: "raft-6b73*.db"}, // 6b73 is "ks" in hex
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
				c.ownLog, c.logStore, c.policy.GiveUpAfter = true, test.kind, time.Second
				names := c.startAll("a", "b", "c")
				c.create(ctx, "a", "ks", 3)
				replicaOf(t, ctx, c.hosts["c"], "ks")
				c.stop("c")
				putKey(t, ctx, replicaOf(t, ctx, c.hosts["b"], "ks"), "owner", "alice")
				c.stop("b")
				c.stop("a")
				disk := c.identityFile("b")["disk"]
				if test.released {
					c.downgrade("b")
				}
				c.remove("b", test.remove)

				b := c.start("b", names...)
				short, cancel := context.WithTimeout(ctx, 3*time.Second)
				defer cancel()
				if _, err := replicaOf(t, ctx, c.start("c", names...), "ks").Read(short); err == nil {
					t.Fatal("b and c elected a leader without the acknowledged write")
				}
				if c.identityFile("b")["disk"] == disk {
					t.Error("b kept its disk ID")
				}
				c.files("b", "incomplete-*/groups")

				c.start("a", names...)
				if v, err := replicaOf(t, ctx, b, "ks").Read(ctx); err != nil || v.Get("owner") == nil {
					t.Errorf("the write is gone after b rejoined: %v", err)
				}
			})
		})
	}
}

func TestWholeRaftStateKeepsItsDiskID(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = true
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		c.create(ctx, "a", "removed", 1)
		if _, err := c.hosts["a"].Remove(ctx, "removed"); err != nil {
			t.Fatal(err)
		}
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], "ks"), "key", "value")
		disk := c.identityFile("a")["disk"]
		for _, released := range []bool{false, true} {
			c.stop("a")
			if released {
				c.downgrade("a")
			}
			v, err := replicaOf(t, ctx, c.start("a", "a"), "ks").Read(ctx)
			if file := c.identityFile("a"); err != nil || v.Get("key") == nil || file["disk"] != disk || file["logs"] == nil {
				t.Fatalf("released format %v: error %v, identity %v, want disk %v", released, err, file, disk)
			}
		}
	})
}

// The only server must not bootstrap again after it has lost its logs.
func TestLostSegmentCreatesNoSecondPlacementTable(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		h := c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		for range 2 { // the first segment holds 1 MiB
			putKey(t, ctx, replicaOf(t, ctx, h, "ks"), "key", strings.Repeat("v", 600<<10))
		}
		table, _ := h.Catalog()
		c.stop("a")
		disk := c.identityFile("a")["disk"]
		c.files("a", "raft-log/00000002.seg")
		c.remove("a", "raft-log/00000001.seg")

		h = c.start("a", "a")
		time.Sleep(2 * time.Second)
		if now, _ := h.Catalog(); now != table || len(h.Groups()) > 0 || c.identityFile("a")["disk"] == disk {
			t.Errorf("placement table %s with groups %v; want %s, no group and a new disk ID", now, h.Groups(), table)
		}
	})
}

func TestTruncatedSegmentErrorNamesTheFix(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		replicaOf(t, ctx, c.start("a", "a"), host.System)
		c.stop("a")
		if err := os.Truncate(c.files("a", "raft-log/*.seg")[0], 8192); err != nil {
			t.Fatal(err)
		}
		_, err := c.open("a", "a")
		if fix := "move " + filepath.Join(c.dir, "a") + " aside"; !errors.Is(err, storage.ErrDamaged) || !strings.Contains(err.Error(), fix) {
			t.Errorf("got %v, want damage and %q", err, fix)
		}
	})
}

// A replica whose log starts after a snapshot that is gone does not run.
func TestReplicaWithoutItsSnapshotsIsReported(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.ownLog = true
		c.start("a", "a")
		c.create(ctx, "a", "ks", 1)
		putKey(t, ctx, replicaOf(t, ctx, c.hosts["a"], "ks"), "key", "value")
		c.stop("a")
		engine, err := logstore.OpenEngine("", filepath.Join(c.dir, "a"), nil)
		if err != nil {
			t.Fatal(err)
		}
		log, err := engine.Group("ks#1")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(log.DeleteRange(1, 2), engine.Close()); err != nil { // as if a snapshot had replaced these entries
			t.Fatal(err)
		}
		h := c.start("a", "a")
		h.AwaitOpen(ctx, "ks")
		reported := slices.ContainsFunc(h.Faults(), func(err error) bool { return errors.Is(err, storage.ErrDamaged) })
		if _, runs := h.Replica("ks"); runs || !reported {
			t.Errorf("replica runs: %v, faults %v", runs, h.Faults())
		}
	})
}
