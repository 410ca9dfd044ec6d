//go:build linux && integration

package clocks_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/tier"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/trust"
)

const day = 24 * time.Hour

// TestYears moves the clocks of a secured cluster. A machine whose clock begins in 1970 joins it. After a month every node has a new
// certificate, and clients notice nothing. A node that was off for more than a year asks for a token, and with one it has its data.
func TestYears(t *testing.T) {
	tier.RequireLong(t) // the patched package time recompiles every dependency
	ctx := t.Context()
	program, err := program()
	if err != nil {
		t.Fatal(err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvclk", Nodes: 3, Binary: program, Dir: t.TempDir(), Plain: true, Clocks: true, Secured: true})
	if c != nil {
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	if err != nil {
		t.Fatal(err)
	}
	off := c.Nodes[2] // the one without the authority
	if err := off.Clock.Set(clocks.Wrong{By: -time.Duration(time.Now().UnixNano())}); err != nil {
		t.Fatal(err)
	}
	if err := c.StartAll(ctx); err != nil { // all see each other
		t.Fatal(err)
	}
	everywhere := func(key string) {
		t.Helper()
		if err := c.Await(ctx, c.Nodes, time.Minute, "have "+key, func(n *lab.Node) (bool, error) {
			_, err := get(ctx, n, key)
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
	}
	put(t, off, "of 1970", "")
	everywhere("of 1970")

	later := func(by time.Duration) {
		t.Helper()
		for _, n := range c.Nodes {
			if err := n.Clock.Set(clocks.Wrong{By: by}); err != nil {
				t.Fatal(err)
			}
		}
	}
	again := func(n *lab.Node) {
		t.Helper()
		before := expires(t, n)
		if err := errors.Join(n.Stop(), c.Start(n)); err != nil {
			t.Fatal(err)
		}
		if err := c.Await(ctx, []*lab.Node{n}, time.Minute, "have a new certificate", func(n *lab.Node) (bool, error) {
			return expires(t, n).After(before.Add(20 * day)), nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	working := work(t, c.Nodes[0], c.Nodes[1])
	later(40 * day)
	for _, n := range c.Nodes {
		again(n)
		if err := c.Await(ctx, c.Nodes, time.Minute, "see the others", func(n *lab.Node) (bool, error) {
			alive, err := n.Alive(ctx)
			return alive == len(c.Nodes), err
		}); err != nil {
			t.Fatal(err)
		}
	}
	working()

	if err := off.Stop(); err != nil {
		t.Fatal(err)
	}
	later(440 * day)
	for _, n := range c.Signers() {
		again(n)
	}
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(limited, program, "agent", "--data-dir", off.Data(), "--bind", off.Mesh, "--http", off.API, "--join", c.Nodes[0].Mesh)
	cmd.Env = append(os.Environ(), off.Clock.Env())
	said, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 6 || !strings.Contains(string(said), "certificate expired on ") || !strings.Contains(string(said), "--join TOKEN@HOST") {
		t.Errorf("off for a year: got %v\n%s", err, said)
	}
	if err := c.Start(off); err != nil { // with its token
		t.Fatal(err)
	}
	everywhere("of 1970")
	put(t, off, "back", "")
	everywhere("back")
}

// expires is when the certificate on the node's disk ends.
func expires(t *testing.T, n *lab.Node) time.Time {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(n.Data(), "security", "node.pem"))
	if err != nil {
		t.Fatal(err)
	}
	id, err := trust.ParseIdentity(text)
	if err != nil {
		t.Fatal(err)
	}
	return id.Expires
}

// work has a client that knows some nodes put keys. The function that it returns ends it after some more, and fails the test if a put
// has failed.
func work(t *testing.T, at ...*lab.Node) (end func()) {
	t.Helper()
	var addrs []string
	for _, n := range at {
		addrs = append(addrs, n.API)
	}
	ctx := t.Context()
	c, err := client.Dial(ctx, strings.Join(addrs, ","), &client.DialOptions{AccessToken: at[0].AccessToken(), Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	var did atomic.Int64
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		defer c.Close()
		ks, err := c.Keyspace(ctx, "clocks")
		for err == nil {
			select {
			case <-stop:
				done <- nil
				return
			case <-time.After(5 * time.Millisecond):
			}
			_, err = ks.Put(ctx, "work", []byte("v"), nil)
			did.Add(1)
		}
		done <- err
	}()
	return func() {
		t.Helper()
		for from := did.Load(); did.Load() < from+10 && len(done) == 0; {
			time.Sleep(time.Millisecond)
		}
		close(stop)
		if err := <-done; err != nil {
			t.Errorf("put %d of a client: %v", did.Load(), err)
		}
	}
}
