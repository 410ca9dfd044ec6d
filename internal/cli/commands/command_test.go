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
	"sync"
	"testing"
	"time"
)

// waitTimeout bounds every wait of a test. Only a failing test reaches it.
const waitTimeout = 2 * time.Minute

var errTestTimeout = errors.New("the test has stopped waiting for the command")

// A result is the exit code and the output of a command.
type result struct {
	code           int
	stdout, stderr string
}

// A command is one run of meshkv in this process. A test may edit app and env
// before it calls run or start.
type command struct {
	app            *app
	env            map[string]string
	stdout, stderr output

	t      *testing.T
	args   []string
	cancel context.CancelCauseFunc
	done   chan struct{}
	code   int // valid once done is closed
}

// newCommand prepares a command with an empty stdin and an empty environment.
func newCommand(t *testing.T, args ...string) *command {
	c := &command{t: t, args: args, env: make(map[string]string), done: make(chan struct{})}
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
	var ctx context.Context
	ctx, c.cancel = context.WithCancelCause(context.Background())
	go func() {
		defer close(c.done)
		defer c.stdout.close()
		defer c.stderr.close()
		c.code = c.app.run(ctx, c.args)
	}()
	c.t.Cleanup(func() {
		c.cancel(errInterrupted)
		<-c.done
	})
	return c
}

// wait waits until the command exits.
func (c *command) wait() result {
	c.t.Helper()
	select {
	case <-c.done:
	case <-time.After(waitTimeout):
		c.t.Errorf("meshkv %s: still running after %v", strings.Join(c.args, " "), waitTimeout)
		c.cancel(errTestTimeout)
		<-c.done
	}
	return result{c.code, c.stdout.String(), c.stderr.String()}
}

// interrupt has the effect of SIGINT or SIGTERM, and waits until the command exits.
func (c *command) interrupt() result {
	c.t.Helper()
	c.cancel(errInterrupted)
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

// An output collects what a command or process writes, and lets a test wait for
// it. The zero value is ready to use. It is safe for concurrent use.
type output struct {
	mu       sync.Mutex // protects the fields below
	text     strings.Builder
	consumed int // bytes that nextLine has returned
	closed   bool
	changed  chan struct{} // closed by the next Write or close; nil until a test waits
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wake()
	return o.text.Write(b)
}

// close records that the writer has exited.
func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wake()
	o.closed = true
}

func (o *output) wake() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// until waits until cond accepts the text, and calls it with o.mu held. It
// returns false if the writer exits first, or after waitTimeout.
func (o *output) until(cond func(text string) bool) bool {
	timeout := time.After(waitTimeout)
	for {
		o.mu.Lock()
		if o.changed == nil {
			o.changed = make(chan struct{})
		}
		ok, closed, changed := cond(o.text.String()), o.closed, o.changed
		o.mu.Unlock()
		if ok || closed {
			return ok
		}
		select {
		case <-changed:
		case <-timeout:
			return false
		}
	}
}

// await waits until the text contains want.
func (o *output) await(t *testing.T, want string) {
	t.Helper()
	if !o.until(func(text string) bool { return strings.Contains(text, want) }) {
		t.Fatalf("the output lacks %q:\n%s", want, o)
	}
}

// nextLine waits for the next complete line, and returns it without its newline.
func (o *output) nextLine(t *testing.T) (line string) {
	t.Helper()
	ok := o.until(func(text string) (complete bool) {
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
