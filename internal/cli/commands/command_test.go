package commands

// The tests of this package run meshkv in one of three ways:
//
//   - in this process, without a node or against a fake one (this file and
//     fake_test.go);
//   - in this process and in virtual time, together with the agents that the
//     commands talk to (testbed_test.go);
//   - as a child process (process_test.go). These tests have the build tag
//     "integration", and are only for signals, terminals, real sockets and other
//     programs.

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/clitest"
)

const waitTimeout = clitest.WaitTimeout

var errTestTimeout = errors.New("the test has stopped waiting for the command")

// A result is the exit code and the output of a command.
type result struct {
	code           int
	stdout, stderr string
}

// A command is one run of meshkv in this process. A test may edit app and env
// before it calls run or start.
type command struct {
	*clitest.Process
	app            *app
	env            map[string]string
	stdout, stderr output

	t    *testing.T
	args []string
}

// newCommand prepares a command with an empty stdin and an empty environment.
func newCommand(t *testing.T, args ...string) *command {
	c := &command{Process: clitest.NewProcess(), t: t, args: args, env: make(map[string]string)}
	c.app = newApp(strings.NewReader(""), &c.stdout, &c.stderr, func(name string) (string, bool) {
		value, ok := c.env[name]
		return value, ok
	})
	return c
}

// withEnv adds variables to the command's environment.
func (c *command) withEnv(env map[string]string) *command {
	maps.Copy(c.env, env)
	return c
}

// start runs the command in the background, at most until the test ends.
func (c *command) start() *command {
	c.Start(c.t, func(ctx context.Context) int { return c.app.run(ctx, c.args) }, &c.stdout.Output, &c.stderr.Output)
	return c
}

// wait waits until the command exits.
func (c *command) wait() result {
	c.t.Helper()
	select {
	case <-c.Done():
	case <-time.After(waitTimeout):
		c.t.Errorf("meshkv %s: still running after %v", strings.Join(c.args, " "), waitTimeout)
		c.Cancel(errTestTimeout)
	}
	return result{c.Code(), c.stdout.String(), c.stderr.String()}
}

// interrupt has the effect of SIGINT or SIGTERM, and waits until the command exits.
func (c *command) interrupt() result {
	c.t.Helper()
	c.Interrupt()
	return c.wait()
}

// run runs the command until it exits.
func (c *command) run() result {
	c.t.Helper()
	return c.start().wait()
}

// must runs a command that has to succeed, and returns its stdout.
func (c *command) must() string {
	c.t.Helper()
	r := c.run()
	if r.code != codeOK {
		c.t.Fatalf("meshkv %s: code %d\n%s%s", strings.Join(c.args, " "), r.code, r.stdout, r.stderr)
	}
	return r.stdout
}

// meshkv runs a command outside a test bed.
func meshkv(t *testing.T, args ...string) result {
	t.Helper()
	return newCommand(t, args...).run()
}

// must is like meshkv for a command that has to succeed, and returns its stdout.
func must(t *testing.T, args ...string) string {
	t.Helper()
	return newCommand(t, args...).must()
}

// An output is a [clitest.Output] that a test can read line by line.
type output struct {
	clitest.Output
	consumed int // bytes that nextLine has returned
}

// await waits until the text contains want.
func (o *output) await(t *testing.T, want string) {
	t.Helper()
	if !o.Until(func(text string) bool { return strings.Contains(text, want) }) {
		t.Fatalf("the output lacks %q:\n%s", want, o)
	}
}

// nextLine waits for the next complete line, and returns it without its newline.
func (o *output) nextLine(t *testing.T) (line string) {
	t.Helper()
	ok := o.Until(func(text string) (complete bool) {
		if line, _, complete = strings.Cut(text[o.consumed:], "\n"); complete {
			o.consumed += len(line) + 1
		}
		return complete
	})
	if !ok {
		t.Fatalf("the output has no further line:\n%s", o)
	}
	return line
}

// decode parses a JSON document.
func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("decode %q: %v", text, err)
	}
	return v
}

// writeFile creates a temporary file and returns its path.
func writeFile(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
