package durable

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestMount(t *testing.T) {
	root := t.TempDir()
	check := func(dir string, want error) {
		t.Helper()
		dir = filepath.Join(root, dir)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		f, err := os.Create(filepath.Join(dir, "open"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		for name, got := range map[string]error{
			"SyncFile": SyncFile(f), "SyncData": SyncData(f), "SyncDir": SyncDir(dir),
			"SimulateSync": SimulateSync(dir), "ReplaceFile": ReplaceFile(filepath.Join(dir, "replaced"), nil),
		} {
			if !errors.Is(got, want) {
				t.Errorf("%s in %s: got %v, want %v", name, dir, got, want)
			}
		}
	}
	errFirst, errSecond := errors.New("first disk"), errors.New("second disk")
	unmountFirst := Mount(filepath.Join(root, "data"), func() error { return errFirst }, nil)
	check("data", errFirst)
	check("data/raft", errFirst)
	check("data2", nil)

	unmountSecond := Mount(filepath.Join(root, "data"), func() error { return errSecond }, nil)
	unmountFirst()
	check("data", errSecond)
	unmountSecond()
	check("data", nil)
}

func TestSimulatedSpace(t *testing.T) {
	dir := t.TempDir()
	for free, want := range []error{syscall.ENOSPC, nil} {
		t.Cleanup(Mount(dir, func() error { return nil }, func() (int64, int64) { return int64(free), 100 }))
		if got, size := Space(dir); got != int64(free) || size != 100 {
			t.Errorf("Space = %d, %d; want %d, 100", got, size, free)
		}
		if err := ReplaceFile(filepath.Join(dir, "f"), nil); !errors.Is(err, want) {
			t.Errorf("ReplaceFile with %d bytes free: got %v, want %v", free, err, want)
		}
	}
}
