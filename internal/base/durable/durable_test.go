package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// These tests exercise the platform-specific code, so run them first on a new platform.

func TestReplaceFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, want := range []string{"created", "new"} {
		if err := ReplaceFile(path, []byte(want)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	if err := SyncDir(path + "-missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("syncing a missing directory: got %v", err)
	}
}

func TestSpace(t *testing.T) {
	if free, size := Space(t.TempDir()); free <= 0 || size < free {
		t.Errorf("got %d of %d bytes free", free, size)
	}
}

func TestCreateUnlinkedLeavesNothing(t *testing.T) {
	dir, err := os.MkdirTemp("", "unlinked-") // Wine cannot remove a t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	f, err := CreateUnlinked(dir, "scratch-")
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 4)
	_, writeErr := f.WriteString("data")
	_, readErr := f.ReadAt(got, 0)
	if err := errors.Join(writeErr, readErr, f.Close()); err != nil || string(got) != "data" {
		t.Errorf("read back %q, %v", got, err)
	}
	if err := os.Remove(dir); err != nil {
		t.Errorf("the directory should be empty: %v", err)
	}
}
