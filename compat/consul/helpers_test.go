//go:build integration

package consul

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
)

// timeout limits every wait. It is generous, because all tests share the machine.
const timeout = 2 * time.Minute

// needs skips the test unless the named programs are installed. .ci/tools installs them.
func needs(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is not installed", name)
		}
	}
}

// needsRoot skips the test unless it may switch users and groups. Being root of a user
// namespace is not enough.
func needsRoot(t *testing.T, why string) {
	t.Helper()
	probe := exec.Command("true")
	probe.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1, Gid: 1}}
	if probe.Run() != nil {
		t.Skipf("SKIPPED, NOT TESTED: needs root, %s", why)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %#v, want %#v", what, got, want)
	}
}

// eventually calls ask until it returns want.
func eventually(t *testing.T, what, want string, ask func() string) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(250 * time.Millisecond) {
		got := ask()
		if got == want {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: got %q, want %q", what, got, want)
		}
	}
}

// receive returns the next value of a channel.
func receive[T any](t *testing.T, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(timeout):
		t.Fatalf("timed out waiting for %s", what)
		panic("unreachable")
	}
}

// output runs a program and returns its trimmed standard output. An error includes the
// program's standard error.
func output(t *testing.T, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = time.Second
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// mustOutput is like output, but fails the test on an error.
func mustOutput(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := output(t, name, args...)
	check(t, err)
	return out
}

// background runs cmd and its children until the test ends. It logs their output if the
// test fails.
func background(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig, cmd.SysProcAttr.Setpgid = syscall.SIGKILL, true
	check(t, cmd.Start())
	t.Cleanup(func() {
		if cmd.ProcessState == nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // fails only if the group has exited
			_ = cmd.Wait()
		}
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("output of %s:\n%s", cmd, text[max(0, len(text)-4000):])
		}
	})
}

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	check(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

// ports counts the ports that newPort has returned. They are below the kernel's
// ephemeral range, and nothing else runs in the namespace, so they are free.
var ports atomic.Int32

func newPort() int { return 20_000 + int(ports.Add(1)) }

func newAddr() string { return fmt.Sprintf("127.0.0.1:%d", newPort()) }

// fetch returns the body of a successful response, or else a description of the failure.
func fetch(url, host string) string {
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
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp.Status
	}
	return string(body)
}

// backend starts a web server that responds with the given text, and returns its port.
func backend(t *testing.T, text string) int {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }))
	t.Cleanup(s.Close)
	return s.Listener.Addr().(*net.TCPAddr).Port
}

// instance returns a passing instance of a service, with a TTL check. Its backend
// responds with the instance's ID.
func instance(t *testing.T, service, id string, tags ...string) *api.AgentServiceRegistration {
	return &api.AgentServiceRegistration{
		Name: service, ID: id, Tags: tags, Address: "127.0.0.1", Port: backend(t, id),
		Check: &api.AgentServiceCheck{TTL: "1h", Status: api.HealthPassing},
	}
}

func register(t *testing.T, n *testbed.Node, s *api.AgentServiceRegistration) {
	t.Helper()
	check(t, n.Client.Agent().ServiceRegister(s))
}

func failCheck(t *testing.T, n *testbed.Node, id string) {
	t.Helper()
	check(t, n.Client.Agent().UpdateTTL("service:"+id, "failed by the test", api.HealthCritical))
}

func put(t *testing.T, n *testbed.Node, key, value string) {
	t.Helper()
	_, err := n.Client.KV().Put(&api.KVPair{Key: key, Value: []byte(value)}, nil)
	check(t, err)
}

// set formats the distinct words in sorted order.
func set(words []string) string {
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}
