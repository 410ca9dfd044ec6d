//go:build linux && integration

package damage

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func needsRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may mount")
	}
	if err := syscall.Mount("tmpfs", t.TempDir(), "tmpfs", syscall.MS_BIND, ""); errors.Is(err, syscall.EPERM) {
		t.Skip("SKIPPED: this root may not mount")
	}
}

func TestSmallDisk(t *testing.T) {
	needsRoot(t)
	dir, held := directory(t)
	d, err := NewSmallDisk(dir, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	if proof, err := d.Full(); err == nil {
		t.Errorf("full before it is filled: %s", proof)
	}
	proof, err := d.Fill()
	if err != nil || !strings.HasPrefix(proof, "0 of 256 blocks") {
		t.Errorf("%q, %v", proof, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "new"), bytes.Repeat([]byte{1}, 5000), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("write to a full disk: %v", err)
	}
	if err := d.Relieve(); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "new"), []byte("x"), 0o600); err != nil {
		t.Errorf("write after relief: %v", err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	held["new"] = "x"
	if got := contents(t, dir); !maps.Equal(got, held) {
		t.Errorf("left: %v", got)
	}
}

func TestReadOnly(t *testing.T) {
	needsRoot(t)
	dir, _ := directory(t)
	path := filepath.Join(dir, "new")
	_, undo, err := ReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o600); !errors.Is(err, syscall.EROFS) {
		t.Errorf("write to a read-only directory: %v", err)
	}
	if err := undo(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Errorf("write after it: %v", err)
	}
}

// run starts a shell that does something forever.
func run(t *testing.T, script string) int {
	t.Helper()
	cmd := exec.Command("sh", "-c", script)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cmd.Process.Kill(); err != nil {
			t.Error(err)
		}
		cmd.Wait() // it was killed
	})
	return cmd.Process.Pid
}

func TestLimitDescriptors(t *testing.T) {
	pid := run(t, "while :; do sleep 1; done")
	var before, now unix.Rlimit
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &before); err != nil {
		t.Fatal(err)
	}
	proof, undo, err := LimitDescriptors(pid, 2)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := proof(); err != nil {
		t.Errorf("%q, %v", text, err)
	}
	if err := undo(); err != nil {
		t.Fatal(err)
	}
	if text, err := proof(); err == nil {
		t.Errorf("still proven after its end: %s", text)
	}
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &now); err != nil || now != before {
		t.Errorf("limit %v, was %v, %v", now, before, err)
	}
}

// A process that wants a whole processor has to wait, by whatever this machine has, and also where it has nothing but signals.
func TestThrottle(t *testing.T) {
	check := func(t *testing.T, throttle *Throttle) {
		for {
			text, err := throttle.Proof()
			if err == nil {
				t.Log(text)
				break
			}
			time.Sleep(10 * time.Millisecond) // until the test's own timeout
		}
		if err := throttle.End(); err != nil {
			t.Error(err)
		}
	}
	throttle, err := NewThrottle(run(t, "while :; do :; done"), 10)
	if err != nil {
		t.Fatal(err)
	}
	check(t, throttle)
	check(t, throttleBySignals(run(t, "while :; do :; done"), 10))
}
