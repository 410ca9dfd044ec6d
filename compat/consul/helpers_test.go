//go:build integration

package consul

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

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

// receive returns the next value of a channel.
func receive[T any](t *testing.T, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(agents.Timeout):
		t.Fatalf("timed out waiting for %s", what)
		panic("unreachable")
	}
}

// output runs a program and returns its trimmed standard output. An error includes the
// program's standard error.
func output(t *testing.T, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), agents.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = time.Second
	return agents.Output(cmd)
}

// mustOutput is like output, but fails the test on an error.
func mustOutput(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := output(t, name, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	check(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

// newAddr returns a free loopback address.
func newAddr(t *testing.T) string {
	t.Helper()
	addrs, err := freeport.Addrs(1)
	check(t, err)
	return addrs[0]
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
