//go:build integration

package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// A tour whose network does not heal must fail.
func TestDemoTourFails(t *testing.T) {
	t.Parallel()
	c := newCluster(3, t.TempDir(), slog.New(slog.DiscardHandler))
	defer c.stop(t.Context())
	if err := c.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	tour := newTour(c)
	if _, err := tour.split(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := tour.checkMerged(t.Context()); err == nil {
		t.Error("the check after healing passed although the network is partitioned")
	}
	if err := c.faults.heal(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.waitEqual(t.Context(), c.nodes, routesKeyspace); err != nil {
		t.Fatal(err)
	}
	if _, err := tour.checkMerged(t.Context()); err != nil {
		t.Errorf("the check after healing: %v", err)
	}
	// Resurrect a key that was deleted during the partition, as a store that forgets
	// deletions would.
	if err := c.nodes[2].put(t.Context(), routesKeyspace, "gone-left", []byte("old"), false); err != nil {
		t.Fatal(err)
	}
	if _, err := tour.checkMerged(t.Context()); err == nil || !strings.Contains(err.Error(), "gone-left") {
		t.Errorf("a resurrected key: got %v, want an error that names it", err)
	}
}

// While writes are arriving, a new replica can have the same digest as its peers before
// its initial sync is complete. The length of that window depends on the latency.
func TestTourPartitionsAfterInitialSync(t *testing.T) {
	t.Parallel()
	for _, latency := range []time.Duration{time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) {
			t.Parallel()
			c := newCluster(3, t.TempDir(), slog.New(slog.DiscardHandler))
			defer c.stop(t.Context())
			if err := c.start(t.Context()); err != nil {
				t.Fatal(err)
			}
			c.faults.net.SetLatency(latency)
			for _, key := range []string{"a", "b", "c", "d"} {
				if err := c.nodes[0].put(t.Context(), routesKeyspace, key, []byte("x"), false); err != nil {
					t.Fatal(err)
				}
				time.Sleep(latency)
			}
			if _, err := newTour(c).split(t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := c.nodes[2].keys(t.Context(), routesKeyspace, ""); err != nil {
				t.Error(err)
			}
		})
	}
}

// A node restarts and catches up even if another socket has taken its port meanwhile.
func TestRestartWithTakenPort(t *testing.T) {
	t.Parallel()
	c := newCluster(3, t.TempDir(), slog.New(slog.DiscardHandler))
	defer c.stop(t.Context())
	if err := c.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	n := c.nodes[2]
	if err := c.kill(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	if l, err := net.Listen("tcp", n.bind); err == nil { // otherwise the port is already taken
		defer l.Close()
	}
	if err := c.nodes[0].put(t.Context(), routesKeyspace, "missed", []byte("x"), false); err != nil {
		t.Fatal(err)
	}
	if err := c.restart(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	if _, err := c.waitEqual(t.Context(), c.nodes, routesKeyspace); err != nil {
		t.Fatal(err)
	}
}

// A script is a prompter that returns fixed lines.
type script struct {
	lines []string
}

func (s *script) Prompt(string) (string, error) {
	if len(s.lines) == 0 {
		return "", io.EOF
	}
	line := s.lines[0]
	s.lines = s.lines[1:]
	return line, nil
}

func TestShell(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	c := newCluster(3, t.TempDir(), slog.New(slog.DiscardHandler))
	defer c.stop(t.Context())
	if err := c.startWithSamples(t.Context()); err != nil {
		t.Fatal(err)
	}
	in := &script{lines: []string{
		"services", "dig none", "dig host-2.node.consul", "dig a..b", "register a/b", "kill 1,9",
		"lock locks/a", "use 2", "lock locks/a", "locks", "unlock locks/a", "unlock locks/a", "lock locks/a", "unlock locks/a", "use 1",
		"", "help", "frob", "# a comment", "put net/color #fff  # white", "get net/color   # as in the README", "put", "put net/a  two   words ", "put net/c   ", "get net/a", "get net/none", "use 9", "latency x", "latency 1ms", "heal",
		"partition 1", "put net/a left", "use host-2", "put net/a right", "heal", "get net/a", "del net/a", "del net/a",
		"ls", "ls endpoints", "kill 3", "kill 3", "use 3", "get net/a", "dig web", "services", "register x", "restart 3", "restart 3", "heal", "ls nodes/host-3", "status", "watch net", "put net/b seen",
		"get net/b", "watch off", "watch off", "partition 1,9", "quit", "put net/after quit",
	}}
	if err := runShell(t.Context(), c, in, &out); err != nil {
		t.Fatal(err)
	}
	text := out.String()
	for _, want := range []string{
		"10.42.3.2  passing", "NXDOMAIN", "\n127.0.0.1\n", "resolve a..b at host-1", "register a/b on host-1",
		"host-1 holds locks/a", "locks/a is already held", "released locks/a", "was not acquired in this shell", "host-2 holds locks/a",
		"partition N,N", `unknown command "frob"`, "usage: put KS/KEY VALUE", "#fff  (by host-1", "two   words  (by host-1", "not found", `unknown node "9"`, `invalid latency "x"`,
		"partitioned: 1 | the rest", "concurrent: ", "equal digests after", "deleted, version", "there was no such key", "10.42.1.2", "killed host-3;",
		"host-3 is already down", "restart 3' starts it", "host-3 serves again", "host-3 is already running", "3 alive", "changes of net on host-3",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the shell never printed %q", want)
		}
	}
	if len(in.lines) != 1 {
		t.Errorf("the shell continued after quit: %d lines left", len(in.lines))
	}
	if t.Failed() {
		t.Log(text)
	}
}

// TestReadme types the README's session into the shell, and then brings the servers back.
func TestReadme(t *testing.T) {
	t.Parallel()
	c := newCluster(5, t.TempDir(), slog.New(slog.DiscardHandler))
	defer c.stop(t.Context())
	if err := c.startWithSamples(t.Context()); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	s := &shell{c: c, current: c.nodes[0], out: &lockedWriter{w: &out}}
	for _, step := range manual.Steps(t, manual.Blocks(t, "../../../README.md", "Try the outage")[0]) {
		if step.Host != s.current.name {
			t.Fatalf("%s: the shell's prompt is %s", step, s.current.name)
		}
		// A person types more slowly than the test, so a query may wait for replication.
		_, err := pollUntil(t.Context(), func(ctx context.Context) (string, error) {
			out.Reset()
			if err := s.execute(ctx, step.Command); err != nil {
				fmt.Fprintln(&out, err)
			}
			if step.Matches(out.String()) {
				return "", nil
			}
			mismatch := fmt.Sprintf("%s printed:\n%s\nThe README shows:\n%s", step, &out, step.Output)
			if strings.HasPrefix(step.Command, "dig ") || strings.HasPrefix(step.Command, "get ") {
				return mismatch, nil
			}
			return "", errors.New(mismatch)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := s.execute(t.Context(), "restart servers"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.waitResolved(t.Context(), "web", c.nodes...); err != nil {
		t.Fatal(err)
	}
}
