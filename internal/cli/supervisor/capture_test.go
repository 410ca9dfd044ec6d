//go:build unix && integration

package supervisor

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func failOnWarning(t *testing.T) func(error) {
	return func(err error) { t.Errorf("the command is unguarded: %v", err) }
}

func TestCapture(t *testing.T) {
	code, output, err := Capture(t.Context(), []string{"sh", "-c", "echo out; echo err >&2; head -c 1000000 /dev/zero; exit 3"}, 8, failOnWarning(t))
	if code != 3 || output != "out\nerr\n" || err != nil {
		t.Errorf("got %d, %q, %v", code, output, err)
	}
	if _, _, err := Capture(t.Context(), []string{"/does/not/exist"}, 8, failOnWarning(t)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing command: %v", err)
	}
}

func TestCaptureLeavesNoProcess(t *testing.T) {
	for ending, want := range map[string]error{"exit": nil, "wait": context.Canceled} {
		// The FIFO ends when the last process that has inherited it is gone.
		fifo := filepath.Join(t.TempDir(), "fifo")
		if err := syscall.Mkfifo(fifo, 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			_, _, err := Capture(ctx, []string{"sh", "-c", `trap '' TERM; exec 3>"$0"; sleep 3600 & echo >&3; ` + ending, fifo}, 8, failOnWarning(t))
			done <- err
		}()
		f, err := os.Open(fifo)
		if err != nil {
			t.Fatal(err)
		}
		if f.Read(make([]byte, 1)); want != nil {
			cancel()
		}
		io.Copy(io.Discard, f)
		if err := <-done; err != want {
			t.Errorf("%s: got %v, want %v", ending, err, want)
		}
		f.Close()
		cancel()
	}
}

// A hookedContext calls onDone in its method Done, which exec.Cmd.Start calls again after the fork.
type hookedContext struct {
	context.Context
	onDone func()
}

func (c hookedContext) Done() <-chan struct{} {
	c.onDone()
	return c.Context.Done()
}

// If the command ran before the watchdog knew its group, a kill of this process would leave it running.
func TestCaptureWaitsForWatchdog(t *testing.T) {
	marker := filepath.Join(t.TempDir(), "started")
	var cmd *exec.Cmd
	var early error
	pause := sync.OnceFunc(func() {
		time.Sleep(500 * time.Millisecond)
		_, early = os.Stat(marker)
	})
	ctx := hookedContext{t.Context(), func() {
		if cmd != nil && cmd.Process != nil {
			pause()
		}
	}}
	code, err := CaptureTo(ctx, []string{"touch", marker}, io.Discard, func(c *exec.Cmd) { cmd = c }, failOnWarning(t))
	if !errors.Is(early, os.ErrNotExist) {
		t.Errorf("the command did not wait after the fork: stat returned %v", early)
	}
	if _, late := os.Stat(marker); code != 0 || err != nil || late != nil {
		t.Errorf("got %d, %v; stat returned %v", code, err, late)
	}
}

func TestCaptureWarnsWithoutWatchdog(t *testing.T) {
	t.Setenv("PATH", strings.Repeat("x", 4<<20)) // too long for the environment of the watchdog
	var warning error
	dropEnv := func(cmd *exec.Cmd) { cmd.Env = []string{} }
	code, err := CaptureTo(t.Context(), []string{"/bin/sh", "-c", "exit 3"}, io.Discard, dropEnv, func(err error) { warning = err })
	if code != 3 || err != nil || !errors.Is(warning, syscall.E2BIG) {
		t.Errorf("got %d, %v and the warning %v; want 3, no error and E2BIG", code, err, warning)
	}
}

func TestConcurrentCapturesInheritNoSocket(t *testing.T) {
	list := func() string {
		_, output, err := Capture(t.Context(), []string{"ls", "/dev/fd"}, 1000, failOnWarning(t))
		if err != nil {
			t.Error(err)
		}
		return output
	}
	want := list()
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			if got := list(); got != want {
				t.Errorf("the command has the descriptors %q, want %q", got, want)
			}
		})
	}
	wg.Wait()
}

func TestCaptureHasEmptyInput(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if code, output, err := Capture(ctx, []string{"cat"}, 100, failOnWarning(t)); code != 0 || output != "" || err != nil {
		t.Errorf("got %d, %q, %v", code, output, err)
	}
}
