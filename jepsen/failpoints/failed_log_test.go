//go:build linux && integration

package failpoints

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// If a write to its Raft log fails, a server exits cleanly and reports the error. If it
// kept running, Raft would panic at the next election.
func TestRaftLogFailureStopsNode(t *testing.T) {
	dir, err := os.MkdirTemp("", "fplog") // Unix socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	binary, err := Build(ctx, dir, "")
	if err != nil {
		t.Fatal(err)
	}
	// A single server reaches the eighth log write while it bootstraps the placement table.
	agent := exec.CommandContext(ctx, binary, "agent", "--name", "s", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", filepath.Join(dir, "data"), "--server", "--bootstrap-servers", "s")
	agent.Env = append(os.Environ(), failpoint.Environment(dir, "raftlog.commit.before-write=error@8")...)
	var out bytes.Buffer
	agent.Stdout, agent.Stderr = &out, &out
	err = agent.Run()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.Contains(out.String(), failpoint.ErrInjected.Error()) || strings.Contains(out.String(), "goroutine ") {
		t.Errorf("got %v, want exit code 1 with the injected error and no panic:\n%s", err, out.String())
	}
}
