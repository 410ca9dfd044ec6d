//go:build unix && integration

package supervisor

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestCapture(t *testing.T) {
	code, output, err := Capture(t.Context(), []string{"sh", "-c", "echo out; echo err >&2; head -c 1000000 /dev/zero; exit 3"}, 8)
	if code != 3 || output != "out\nerr\n" || err != nil {
		t.Errorf("got %d, %q, %v", code, output, err)
	}
	if _, _, err := Capture(t.Context(), []string{"/does/not/exist"}, 8); !errors.Is(err, os.ErrNotExist) {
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
			_, _, err := Capture(ctx, []string{"sh", "-c", `trap '' TERM; exec 3>"$0"; sleep 3600 & echo >&3; ` + ending, fifo}, 8)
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
