package scratch

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func isolate(t *testing.T) string {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Setenv("TMP", dir) // Windows
	return dir
}

func create(t *testing.T) *Dir {
	t.Helper()
	d, err := New("test", slog.Default())
	check(t, err)
	t.Cleanup(func() { check(t, d.Remove()) })
	return d
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func TestDirectoryIsRemovedOnlyAfterItsProcessDies(t *testing.T) {
	const child = "MESHKV_TEST_SCRATCH_CHILD"
	if os.Getenv(child) != "" {
		fmt.Println(create(t).Path())
		_, err := io.ReadAll(os.Stdin)
		check(t, err)
		return
	}
	isolate(t)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	stdin, err := cmd.StdinPipe()
	check(t, err)
	defer stdin.Close()
	stdout, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	line, err := bufio.NewReader(stdout).ReadString('\n')
	check(t, err)
	theirs := strings.TrimSpace(line)
	check(t, os.WriteFile(filepath.Join(theirs, "log"), []byte("entry"), 0o600))

	ours := create(t)
	if !exists(filepath.Join(theirs, "log")) {
		t.Fatal("removed the directory of a running process")
	}
	check(t, cmd.Process.Kill())
	_ = cmd.Wait() // reports the kill
	create(t)
	if exists(filepath.Dir(theirs)) {
		t.Error("kept the directory of a killed process")
	}
	if !exists(ours.Path()) {
		t.Error("removed a directory of this process")
	}
}

func TestDirectoriesWithoutProofOfAbandonmentStay(t *testing.T) {
	tmp := isolate(t)
	mark, err := hostMark()
	check(t, err)
	files := map[string]string{
		"meshkv-strong-older-version/strong":  "",
		"meshkv-being-created/" + ownerFile:   "",
		"meshkv-other-host/" + ownerFile:      "other-" + mark,
		"meshkv-longer-host/" + ownerFile:     strings.TrimSpace(mark) + "2\n",
		"other-application-data/" + ownerFile: mark,
	}
	for name, text := range files {
		path := filepath.Join(tmp, name)
		check(t, os.Mkdir(filepath.Dir(path), 0o700))
		check(t, os.WriteFile(path, []byte(text), 0o600))
	}
	create(t)
	for name := range files {
		if !exists(filepath.Join(tmp, name)) {
			t.Errorf("removed %s", name)
		}
	}
}

func TestConcurrentOwnersKeepTheirDirectories(t *testing.T) {
	tmp := isolate(t)
	var owners sync.WaitGroup
	for range 8 {
		owners.Go(func() {
			for range 20 {
				d, err := New("test", slog.Default())
				if err != nil {
					t.Error(err)
					return
				}
				if err := os.WriteFile(filepath.Join(d.Path(), "log"), nil, 0o600); err != nil {
					t.Error(err)
				}
				_ = d.Remove() // on Windows, it fails while another owner has the file open
			}
		})
	}
	owners.Wait()
	create(t)
	entries, err := os.ReadDir(tmp)
	check(t, err)
	if len(entries) != 1 {
		t.Errorf("%d directories exist, want 1", len(entries))
	}
}
