//go:build linux && integration

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// An open cluster is secured in two rolling restarts, with the commands of
// docs/reference/security.md. The first restart also upgrades a released cluster. No
// operation fails for clients that know two nodes, and no acknowledged write is lost.
func TestOpenClusterBecomesSecured(t *testing.T) {
	t.Parallel()
	from := func(t *testing.T, before string) {
		now := current.Path(t)
		secure(startCluster(t, lab.Options{Nodes: tier.Size(3, 5), Servers: 3, Binary: before, Plain: true}), now)
	}
	t.Run(v010.name, func(t *testing.T) {
		t.Parallel()
		from(t, released[v010.commit].Path(t))
	})
	t.Run(v020.name, func(t *testing.T) {
		tier.RequireLong(t)
		t.Parallel()
		from(t, released[v020.commit].Path(t))
	})
	t.Run("current", func(t *testing.T) {
		tier.RequireLong(t)
		t.Parallel()
		from(t, current.Path(t))
	})
}

func secure(c *cluster, now string) {
	c.t.Helper()
	traffic := startCapture(c.t, c.Nodes)
	traffic.expect(clientKey(0, 0)[:5])
	c.startWorkloads()
	clients := c.startFailoverClients()
	restart := func(n *lab.Node, args ...string) {
		c.t.Helper()
		n.Args = args
		c.restart(n, now)
		c.awaitMembers(c.Nodes)
		if err := errors.Join(c.Await(c.ctx, []*lab.Node{n}, waitTimeout, "be ready", func(n *lab.Node) (bool, error) { return n.Ready(c.ctx) }),
			c.AwaitServing(c.ctx, strong, waitTimeout)); err != nil {
			c.t.Fatal(err)
		}
		clients.progress()
		c.t.Logf("%s runs with %s", n.Name, strings.Split(strings.Join(args, " "), "mkvs_")[0])
	}
	first := c.Nodes[0]
	restart(first, "--init") // lab nodes also get --insecure
	c.awaitWarning(first, "without a certificate: n2, n3")
	token := c.meshkv(first, now, "join-token", "--server", "-o", "raw")
	traffic.expectSecrets(first, token)
	for _, n := range c.Nodes[1:] {
		restart(n, "--join", token)
	}
	for _, n := range c.Nodes {
		c.awaitWarning(n, "meshkv token local")
	}
	c.meshkv(first, now, "token", "local", "--read", "*", "--write", "*")
	for _, n := range c.Nodes {
		c.awaitWarning(n, "restart it without --insecure")
	}
	for _, n := range c.Nodes {
		restart(n, "--insecure=false")
		c.checkRejectsPlaintext(n)
	}
	clients.stop()
	c.checkHistories()
	clients.checkWrites()
	traffic.check(clientKey(0, 0)[:5])
}

// awaitWarning waits until a warning in n's status contains text.
func (c *cluster) awaitWarning(n *lab.Node, text string) {
	c.t.Helper()
	if err := c.Await(c.ctx, []*lab.Node{n}, waitTimeout, "warn: "+text, func(n *lab.Node) (bool, error) {
		at, err := client.Dial(c.ctx, "unix://"+filepath.Join(n.Data(), "meshkv.sock"), nil)
		if err != nil {
			return false, err
		}
		defer at.Close()
		st, err := at.Status(c.ctx)
		if err == nil && !strings.Contains(strings.Join(st.Warnings, "\n"), text) {
			err = fmt.Errorf("the warnings are %q", st.Warnings)
		}
		return err == nil, err
	}); err != nil {
		c.t.Error(err)
	}
}

// checkRejectsPlaintext sends the first byte of an unencrypted stream to n's mesh port,
// and checks that n closes the connection.
func (c *cluster) checkRejectsPlaintext(n *lab.Node) {
	c.t.Helper()
	conn, err := net.Dial("tcp", n.Mesh)
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(waitTimeout))
	if _, err := conn.Write([]byte("m")); err != nil {
		c.t.Fatal(err)
	}
	if got, err := io.ReadAll(conn); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Errorf("%s answered a plaintext stream with %q, %v", n.Name, got, err)
	}
}

// failoverClients is a group of clients that each know two nodes. They continuously
// write and read both keyspaces, and fail the test on any error.
type failoverClients struct {
	*cluster
	cancel context.CancelFunc
	busy   sync.WaitGroup
	done   []atomic.Int64 // completed rounds per client
}

func (c *cluster) startFailoverClients() *failoverClients {
	c.t.Helper()
	ctx, end := context.WithCancel(c.ctx)
	p := &failoverClients{cluster: c, cancel: end, done: make([]atomic.Int64, len(c.Nodes))}
	c.t.Cleanup(p.stop)
	for i, n := range c.Nodes {
		at, err := client.Dial(ctx, n.API+","+c.Nodes[(i+1)%len(c.Nodes)].API, &client.DialOptions{Timeout: waitTimeout, AccessToken: n.AccessToken()})
		if err != nil {
			c.t.Fatal(err)
		}
		p.busy.Go(func() {
			defer at.Close()
			for round := 0; ctx.Err() == nil; round++ {
				for _, keyspace := range []string{eventual, strong} {
					if err := putAndGet(c.ctx, at, keyspace, clientKey(i, round)); err != nil {
						c.t.Errorf("client %d, round %d, %s: %v", i, round, keyspace, err)
					}
				}
				p.done[i].Add(1)
				select {
				case <-ctx.Done():
				case <-time.After(20 * time.Millisecond):
				}
			}
		})
	}
	p.progress()
	return p
}

func clientKey(client, round int) string { return fmt.Sprintf("pair-%d-%d", client, round) }

// putAndGet writes a key and reads it back, even if the client fails over to another
// node in between.
func putAndGet(ctx context.Context, at *client.Client, keyspace, key string) error {
	ks, err := at.Keyspace(ctx, keyspace)
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	o := new(client.GetOptions)
	if keyspace == strong { // the client retries a transaction with an unknown outcome, and it takes effect only once
		var s client.Strong
		if s, err = at.Strong(ctx, keyspace); err == nil {
			_, err = s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: key, Value: []byte(key)}}}})
		}
	} else {
		var v client.Version
		v, err = ks.Put(ctx, key, []byte(key), nil)
		o.After = v.Token()
	}
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	e, err := ks.Get(ctx, key, o)
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if string(e.Value) != key {
		return fmt.Errorf("get: %q, want %q", e.Value, key)
	}
	return nil
}

// progress waits until every client has completed three more rounds.
func (p *failoverClients) progress() {
	p.t.Helper()
	goals := make([]int64, len(p.done))
	for i := range p.done {
		goals[i] = p.done[i].Load() + 3
	}
	for i, goal := range goals {
		for p.done[i].Load() < goal {
			select {
			case <-p.ctx.Done():
				p.t.Fatalf("client %d is stuck after %d rounds", i, p.done[i].Load())
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
}

func (p *failoverClients) stop() { p.cancel(); p.busy.Wait() }

// checkWrites checks that the first node has every key that the clients wrote. The
// clients must be stopped and the replicas converged.
func (p *failoverClients) checkWrites() {
	p.t.Helper()
	at, err := p.Nodes[0].Client(p.ctx)
	must(p.t, err)
	for _, keyspace := range []string{eventual, strong} {
		ks, err := at.Keyspace(p.ctx, keyspace)
		must(p.t, err)
		stored := make(map[string]bool)
		for e, err := range ks.List(p.ctx, "pair-", nil) {
			must(p.t, err)
			stored[e.Key] = true
		}
		for i := range p.done {
			for round := range int(p.done[i].Load()) {
				if !stored[clientKey(i, round)] {
					p.t.Errorf("%s is missing key %s", keyspace, clientKey(i, round))
				}
			}
		}
		p.t.Logf("%s has %d keys of the clients that know two nodes", keyspace, len(stored))
	}
}
