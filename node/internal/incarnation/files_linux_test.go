//go:build integration

package incarnation

import (
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/node/internal/peers"
)

// A full disk does not prevent a node from starting or renewing its incarnation.
func TestIncarnationOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16k"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	m := New(Config{Name: "a", DataDirName: "a", DataDir: dir, Directory: peers.NewDirectory(peers.DirectoryConfig{}), Logger: slog.New(slog.DiscardHandler)})
	if err := m.persist(1); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 1<<20), 0o600); err == nil {
		t.Fatal("failed to fill the disk")
	}
	if err := m.persist(2); err != nil {
		t.Errorf("the disk is full: got %v, want none", err)
	}
	if _, got, err := Last(dir); err != nil || got != 1 {
		t.Errorf("got %v, %v, want the previous incarnation", got, err)
	}
}
