//go:build integration

package examples

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A node is a server with the strong keyspace jobs.
type node struct {
	t *testing.T
	*agents.Agent
	binary string
}

func startNode(t *testing.T, needs string) node {
	if _, err := exec.LookPath(needs); err != nil {
		t.Skip("SKIPPED, NOT TESTED: there is no " + needs)
	}
	binary, err := agents.Binary(t.Context(), t.TempDir())
	check(t, err)
	c, err := agents.New(t.Context(), agents.Options{Binary: binary, Agents: 1, Servers: 1})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	check(t, c.Start(t.Context()))
	n := node{t, c.Agents[0], binary}
	n.meshkv("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s")
	return n
}

func (n node) meshkv(args ...string) string {
	n.t.Helper()
	out, err := n.Run(n.t.Context(), args...)
	check(n.t, err)
	return out
}

// An example is a running program.
type example struct {
	t *testing.T
	*agents.Process
	stdin  io.Closer
	stdout *os.File
	lines  *bufio.Scanner
}

func (n node) start(program string, args ...string) *example {
	r, w, err := os.Pipe()
	check(n.t, err)
	defer w.Close()
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "MESHKV_ADDR=http://"+n.API), w, n.t.Output()
	stdin, err := cmd.StdinPipe()
	check(n.t, err)
	p, err := agents.Start(cmd, "")
	check(n.t, err)
	n.t.Cleanup(func() { p.Kill(); r.Close() })
	return &example{n.t, p, stdin, r, bufio.NewScanner(r)}
}

// expect waits for a line that starts with want. Spaces are ignored.
func (e *example) expect(want string) {
	e.t.Helper()
	check(e.t, e.stdout.SetReadDeadline(time.Now().Add(time.Minute)))
	for e.lines.Scan() {
		if strings.HasPrefix(strings.ReplaceAll(e.lines.Text(), " ", ""), strings.ReplaceAll(want, " ", "")) {
			return
		}
	}
	e.t.Fatalf("the example did not print %s: %v", want, e.lines.Err())
}

func (e *example) expectExit(code int) {
	e.t.Helper()
	select {
	case <-e.Done():
	case <-time.After(time.Minute):
		e.t.Fatal("the example did not exit")
	}
	if got := e.State().ExitCode(); got != code {
		e.t.Errorf("got exit code %d, want %d", got, code)
	}
}

func TestExamples(t *testing.T) {
	for _, l := range []struct{ dir, program, extension string }{{"python", "python3", ".py"}, {"node", "node", ".js"}} {
		t.Run(l.dir, func(t *testing.T) {
			n := startNode(t, l.program)
			start := func(name string) *example { return n.start(l.program, l.dir+"/"+name+l.extension) }
			n.meshkv("put", "config/a", "1", "--durable")
			watch, hold, first := start("watch"), start("hold"), start("lock")
			watch.expect(`{"a":"1"}`)
			n.meshkv("put", "config/b", "2", "--durable")
			watch.expect(`{"a":"1","b":"2"}`)
			hold.expect("held")

			first.expect("locked")
			if _, err := n.Run(t.Context(), "lock", "jobs/report", "--try", "--", "true"); err == nil {
				t.Error("the lock is not held")
			}
			second := start("lock")
			first.stdin.Close()
			first.expectExit(0)
			second.expect("locked")

			n.Kill()
			second.expectExit(4)
			check(t, n.Start())
			check(t, n.AwaitReady(t.Context()))
			n.meshkv("del", "config/a")
			watch.expect(`{"b":"2"}`)
			hold.expect("held")

			workers := n.start(n.binary, "watch", "workers", "-o", "json")
			workers.expect(`{"type":"put","entry":{"key":"` + l.dir)
			hold.Kill()
			workers.expect(`{"type":"delete"`)
		})
	}
}

func TestGeneratedClient(t *testing.T) {
	if _, err := os.Stat("node/node_modules"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: the generator is not installed; run npm ci in examples/node")
	}
	_, err := agents.Output(exec.Command("npm", "--prefix", "node", "run", "generate"))
	check(t, err)
	client := startNode(t, "node").start("node", "node/build/openapi/main.js")
	for _, line := range []string{"read hello", "locked with fencing token", "hold { keepalive_ms: 0, type: 'held' }", "watch put generated", "watch synced", "watch delete generated"} {
		client.expect(line)
	}
	client.expectExit(0)
}
