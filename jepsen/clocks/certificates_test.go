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
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/trust"
)

const day = 24 * time.Hour

// TestCertificateLifetime tests certificate renewal and expiry by moving the clocks of
// a secured cluster:
//   - A node whose clock starts in 1970 can join.
//   - After 40 days, every node renews its certificate without a client seeing an
//     error.
//   - A node that was down for more than a year needs a new join token, and still has
//     its data after it rejoins.
func TestCertificateLifetime(t *testing.T) {
	tier.RequireLong(t) // patching package time forces a rebuild of every dependency
	ctx := t.Context()
	binary := sharedBinary.Path(t)
	c, err := lab.New(lab.Options{Kind: "mkvclk", Nodes: 3, Binary: binary, Dir: t.TempDir(), Plain: true, Clocks: true, Secured: true})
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
	offline := c.Nodes[2] // the only node that does not hold the CA key
	if err := offline.Clock.Set(clocks.Skew{By: -time.Duration(time.Now().UnixNano())}); err != nil {
		t.Fatal(err)
	}
	if err := c.StartAll(ctx); err != nil { // waits until all nodes see each other
		t.Fatal(err)
	}
	awaitReplicated := func(key string) {
		t.Helper()
		if err := c.Await(ctx, c.Nodes, time.Minute, "have "+key, func(n *lab.Node) (bool, error) {
			_, err := get(ctx, n, key)
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
	}
	put(t, offline, "of 1970", "")
	awaitReplicated("of 1970")

	setClocks := func(by time.Duration) {
		t.Helper()
		for _, n := range c.Nodes {
			if err := n.Clock.Set(clocks.Skew{By: by}); err != nil {
				t.Fatal(err)
			}
		}
	}
	restartAndRenew := func(n *lab.Node) {
		t.Helper()
		before := certExpiry(t, n)
		if err := errors.Join(n.Stop(), c.Start(n)); err != nil {
			t.Fatal(err)
		}
		if err := c.Await(ctx, []*lab.Node{n}, time.Minute, "have a new certificate", func(n *lab.Node) (bool, error) {
			return certExpiry(t, n).After(before.Add(20 * day)), nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	stopWriter := startWriter(t, c.Nodes[0], c.Nodes[1])
	setClocks(40 * day)
	for _, n := range c.Nodes {
		restartAndRenew(n)
		if err := c.Await(ctx, c.Nodes, time.Minute, "see the others", func(n *lab.Node) (bool, error) {
			alive, err := n.Alive(ctx)
			return alive == len(c.Nodes), err
		}); err != nil {
			t.Fatal(err)
		}
	}
	stopWriter()

	if err := offline.Stop(); err != nil {
		t.Fatal(err)
	}
	setClocks(440 * day)
	for _, n := range c.Signers() {
		restartAndRenew(n)
	}
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(limited, binary, "agent", "--data-dir", offline.Data(), "--bind", offline.Mesh, "--http", offline.API, "--join", c.Nodes[0].Mesh)
	cmd.Env = append(os.Environ(), offline.Clock.Env())
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 6 || !strings.Contains(string(output), "certificate expired on ") || !strings.Contains(string(output), "--join TOKEN@HOST") {
		t.Errorf("start with an expired certificate: got %v, want exit code 6 and a request for a join token\n%s", err, output)
	}
	if err := c.Start(offline); err != nil { // Start passes a join token
		t.Fatal(err)
	}
	awaitReplicated("of 1970")
	put(t, offline, "back", "")
	awaitReplicated("back")
}

// certExpiry returns the expiry time of the certificate in the node's data directory.
func certExpiry(t *testing.T, n *lab.Node) time.Time {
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

// startWriter starts a client that connects to the given nodes and puts a key in a
// loop. The returned function waits for ten more puts, stops the client, and fails the
// test if any put failed.
func startWriter(t *testing.T, at ...*lab.Node) (end func()) {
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
	var puts atomic.Int64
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
			puts.Add(1)
		}
		done <- err
	}()
	return func() {
		t.Helper()
		for from := puts.Load(); puts.Load() < from+10 && len(done) == 0; {
			time.Sleep(time.Millisecond)
		}
		close(stop)
		if err := <-done; err != nil {
			t.Errorf("background put %d failed: %v", puts.Load(), err)
		}
	}
}
