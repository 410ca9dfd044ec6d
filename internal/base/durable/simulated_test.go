package durable

import (
	"errors"
	"os"
	"path/filepath"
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
	unmountFirst := Mount(filepath.Join(root, "data"), func() error { return errFirst })
	check("data", errFirst)
	check("data/raft", errFirst)
	check("data2", nil)

	unmountSecond := Mount(filepath.Join(root, "data"), func() error { return errSecond })
	unmountFirst()
	check("data", errSecond)
	unmountSecond()
	check("data", nil)
}
