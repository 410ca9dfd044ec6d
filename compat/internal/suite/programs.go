//go:build linux

package suite

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// Needs skips the test unless the named programs are installed. .ci/tools installs them.
func Needs(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is not installed", name)
		}
	}
}

// Background runs cmd and its children until the test ends. It logs their output if the
// test fails.
func Background(t *testing.T, cmd *exec.Cmd) *agents.Process {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	p, err := agents.Start(cmd, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("output of %s:\n%s", cmd, agents.Tail(log.Name()))
		}
	})
	return p
}

// Await is [agents.Await] for a test, which fails after [agents.Timeout].
func Await(t *testing.T, what string, check func() error) {
	t.Helper()
	if err := agents.Await(t.Context(), agents.Timeout, what, func(context.Context) error { return check() }); err != nil {
		t.Fatal(err)
	}
}

// Eventually calls ask until it returns want; see [Await].
func Eventually(t *testing.T, what, want string, ask func() string) {
	t.Helper()
	Await(t, what, func() error {
		if got := ask(); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// Fetch sends a GET request, with the given Host header unless that is empty. It returns
// the body of a successful response, or else a description of the failure.
func Fetch(url, host string) string {
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	r.Host = host
	resp, err := (&http.Client{Timeout: 10 * time.Second}).Do(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	if resp.StatusCode != http.StatusOK {
		return resp.Status
	}
	return string(body)
}
