//go:build linux && integration

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/examples/overlay/lab"
)

// TestMain lets the test binary serve as the agent, because up starts its own executable.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "agent" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestCommands runs the commands of "make overlay-lab". Package lab tests the lab itself in depth.
func TestCommands(t *testing.T) {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	dir := filepath.Join(t.TempDir(), "lab")
	command := func(ctx context.Context, args ...string) {
		t.Helper()
		if err := run(ctx, append([]string{"--dir", dir}, args...), t.Output(), t.Output()); err != nil {
			t.Fatalf("overlay-lab %s: %v", args[0], err)
		}
	}
	t.Cleanup(func() { command(context.Background(), "down") })
	command(t.Context(), "up", "--hosts", "3", "--containers", "2", "--prefix", fmt.Sprintf("mkvc%d", os.Getpid()))
	command(t.Context(), "ping-all")
	command(t.Context(), "verify", "--wait", "10s")
}
