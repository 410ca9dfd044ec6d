//go:build integration

package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node starts on a completely full disk and serves reads and deletes. Once space is
// freed, it accepts writes and persists its incarnation.
func TestStartOnAFullDisk(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]node.Config{
		"async":  {},
		"fsync":  {Durability: node.DurabilityFsync},
		"server": {Server: true, BootstrapServers: []string{"a"}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				disk := mountSmallDisk(t)
				cfg.Name = "a"
				n := cluster.Start(cfg)
				ks := open(t, n, "ks")
				mustPut(t, ks, "k", "1", nil)
				mustPut(t, ks, "deleted", "1", nil)
				for i := 0; pageLeft(t, n.Disk.Dir) > 40; i++ { // fill the log's last page, or it could still grow on a full disk
					mustPut(t, ks, "filler", strings.Repeat("x", i%30), &client.PutOptions{Durable: true})
				}
				synctest.Wait() // a file that the node renames during the copy would make the copy fail

				crashed := filepath.Join(disk, "data") // a copy of the running node's directory simulates a crash
				if err := os.CopyFS(crashed, os.DirFS(n.Disk.Dir)); err != nil {
					t.Fatal(err)
				}
				n.Stop()
				ballast := fillDisk(t, disk)

				n.Config.DataDir = crashed
				n.Start()
				ks = open(t, n, "ks")
				if got := value(ks, "k"); got != "1" {
					t.Errorf("read %q from a full disk", got)
				}
				if _, err := ks.Delete(t.Context(), "deleted", nil); err != nil && (name != "fsync" || !errors.Is(err, client.ErrUnknownOutcome)) {
					t.Errorf("delete on a full disk: %v", err)
				}
				if _, err := ks.Put(t.Context(), "k", []byte("2"), nil); !errors.Is(err, client.ErrFull) {
					t.Errorf("put on a full disk: %v", err)
				}
				if err := os.Remove(ballast); err != nil {
					t.Fatal(err)
				}
				nodetest.Await(t, "writes succeed again", func() bool {
					_, err := ks.Put(t.Context(), "k", []byte("3"), &client.PutOptions{Durable: true})
					return err == nil
				})
				nodetest.Await(t, "the incarnation is persisted", func() bool {
					b, err := os.ReadFile(filepath.Join(crashed, "incarnation"))
					return err == nil && strings.Contains(string(b), n.Node.Inc())
				})
				n.Restart()
				ks = open(t, n, "ks")
				if k, deleted := value(ks, "k"), value(ks, "deleted"); k != "3" || !strings.Contains(deleted, client.ErrNotFound.Error()) {
					t.Errorf("after the next start: k %q, deleted %q", k, deleted)
				}
			})
		})
	}
}

// pageLeft returns how many bytes the newest log segment can grow without allocating
// another page on disk.
func pageLeft(t *testing.T, dir string) int64 {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "wal-*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("no log in %s: %v", dir, err)
	}
	info, err := os.Stat(logs[len(logs)-1])
	if err != nil {
		t.Fatal(err)
	}
	page := int64(os.Getpagesize())
	return (page - info.Size()%page) % page
}

// mountSmallDisk returns the root of an empty file system of 64 MiB. It skips the test if
// it cannot mount one.
func mountSmallDisk(t *testing.T) string {
	t.Helper()
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=64m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	return disk
}

// fillDisk takes all free space of a small disk with one file, and returns its path.
func fillDisk(t *testing.T, disk string) string {
	t.Helper()
	ballast := filepath.Join(disk, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 64<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	return ballast
}
