package gosource

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// List returns the output of "go list" with args, and makes the test depend on the whole module; see [DependOn].
func List(t testing.TB, args ...string) []byte {
	t.Helper()
	goMod := bytes.TrimSpace(runGo(t, "env", "GOMOD"))
	DependOn(t, filepath.Dir(string(goMod)))
	return runGo(t, append([]string{"list"}, args...)...)
}

// DependOn invalidates the test's cached result whenever a file below dir is added, changed or removed.
// Go's test cache records the files that a test opens, but not those that its child processes open.
func DependOn(t testing.TB, dir string) {
	t.Helper()
	// For a directory that is opened, the cache records the size and modification time of each entry.
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != dir && isForeignDir(d.Name()) {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func runGo(t testing.TB, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v", args[0], err)
	}
	return out
}
