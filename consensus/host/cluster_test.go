package host_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// testTimeout limits the wait for something that should happen soon. Only a failing
// test reaches it.
const testTimeout = 30 * time.Second

// A cluster is a set of servers on an in-memory network.
type cluster struct {
	t             *testing.T
	network       *testnet.Network
	dir           string
	policy        placement.Policy
	logStore      logstore.Kind
	logs          slog.Handler      // receives all servers' logs; if nil, they are printed with -v
	compareEvery  time.Duration     // 0 selects the default
	ownLog        bool              // create gives each keyspace its own log
	zones         map[string]string // zone by server name
	loseNextReply atomic.Value      // string: the server whose next read fails, losing a response
	isolated      atomic.Value      // string: a running server that gossip reports as failed

	mu    sync.Mutex           // protects the fields below
	addrs map[string]string    // testnet host by server name
	down  map[string]time.Time // when each server last started or stopped
	hosts map[string]*host.Host
}

// latency is the one-way delay between servers.
const latency = 500 * time.Microsecond

// newCluster returns a cluster without servers. It must be called in a synctest
// bubble.
func newCluster(t *testing.T) *cluster {
	network := testnet.New(1)
	network.SetDelay(testnet.Route{}, latency)
	return &cluster{
		t: t, network: network, dir: unsyncedDir(t),
		addrs: make(map[string]string), down: make(map[string]time.Time), hosts: make(map[string]*host.Host),
	}
}

// withCluster runs test in a synctest bubble, with a cluster without servers and a
// context that limits the whole test.
func withCluster(t *testing.T, test func(t *testing.T, ctx context.Context, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()
		test(t, ctx, newCluster(t))
	})
}

// dialer connects one server to the others.
func (c *cluster) dialer(from string) func(ctx context.Context, node string) (net.Conn, error) {
	return func(ctx context.Context, node string) (net.Conn, error) {
		conn, err := c.dial(ctx, from, node)
		if err != nil {
			return nil, err
		}
		return &lossyConn{Conn: conn, c: c, server: from}, nil
	}
}

// A lossyConn drops the data of one read and closes, when cluster.loseNextReply names
// its server.
type lossyConn struct {
	net.Conn
	c      *cluster
	server string
}

func (e *lossyConn) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	if n > 0 && e.c.loseNextReply.CompareAndSwap(e.server, "") {
		e.Close()
		return 0, io.EOF
	}
	return n, err
}

func (c *cluster) dial(ctx context.Context, from, node string) (net.Conn, error) {
	c.mu.Lock()
	addr, ok := c.addrs[node]
	c.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("node %s is not running", node)
	}
	return c.network.Host(from).Dial(ctx, addr)
}

func (c *cluster) alive(node string) (bool, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, up := c.hosts[node]
	return up && c.isolated.Load() != node, c.down[node]
}

// publish stands in for gossip: it passes an entry to all hosts.
func (c *cluster) publish(e host.Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.hosts {
		h.Learn(e)
	}
}

// startAll starts servers that bootstrap a cluster together, and returns their names.
func (c *cluster) startAll(names ...string) []string {
	c.t.Helper()
	for _, name := range names {
		c.start(name, names...)
	}
	return names
}

func (c *cluster) start(name string, bootstrap ...string) *host.Host {
	c.t.Helper()
	ln, err := c.network.Host(name).Listen()
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.addrs[name] = name
	c.mu.Unlock()
	h, err := c.openAt(ln, name, bootstrap...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.hosts[name], c.down[name] = h, time.Now()
	c.mu.Unlock()
	c.t.Cleanup(func() { c.stop(name) })
	return h
}

// open is like start, for a server that is expected to fail to open.
func (c *cluster) open(name string, bootstrap ...string) (*host.Host, error) {
	c.t.Helper()
	ln, err := c.network.Host(name).Listen()
	if err != nil {
		c.t.Fatal(err)
	}
	defer ln.Close()
	return c.openAt(ln, name, bootstrap...)
}

func (c *cluster) openAt(ln net.Listener, name string, bootstrap ...string) (*host.Host, error) {
	var out slog.Handler = slog.DiscardHandler
	if testing.Verbose() {
		out = slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo})
	}
	if c.logs != nil {
		out = c.logs
	}
	return host.Open(host.Config{
		Name: name, Zone: c.zones[name], Dir: filepath.Join(c.dir, name), Listener: ln, Dial: c.dialer(name), Alive: c.alive, Bootstrap: bootstrap, Policy: c.policy, LogStore: c.logStore, CompareEvery: c.compareEvery,
		Publish: c.publish, Failed: func(err error) { c.t.Errorf("host %s failed: %v", name, err) },
		Logger: slog.New(out).With("node", name),
	})
}

// unsyncedDir returns a directory in which fsync does nothing. No test here simulates a power loss.
func unsyncedDir(t testing.TB) string {
	dir := t.TempDir()
	t.Cleanup(durable.Mount(dir, func() error { return nil }, nil))
	return dir
}

func (c *cluster) stop(name string) {
	c.mu.Lock()
	h := c.hosts[name]
	delete(c.hosts, name)
	c.down[name] = time.Now()
	c.mu.Unlock()
	if h == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := h.Close(ctx); err != nil {
		c.t.Errorf("close %s: %v", name, err)
	}
	c.mu.Lock()
	delete(c.addrs, name)
	c.mu.Unlock()
}

// leaderOf waits until the server at knows the leader of a keyspace, and returns the
// leader's name.
func (c *cluster) leaderOf(ctx context.Context, at, keyspace string) string {
	c.t.Helper()
	for {
		c.mu.Lock()
		h := c.hosts[at]
		c.mu.Unlock()
		d, err := h.Describe(ctx, keyspace)
		if err == nil && d.Leader != "" && d.Term > 0 {
			return d.Leader
		}
		c.sleepOrFail(ctx, "no leader of %s: %v", keyspace, err)
	}
}

// sleepOrFail is the pause of a polling loop. Once ctx is done, it fails the test with
// the given message instead.
func (c *cluster) sleepOrFail(ctx context.Context, format string, args ...any) {
	c.t.Helper()
	if ctx.Err() != nil {
		c.t.Fatalf(format, args...)
	}
	wait.Sleep(ctx, 20*time.Millisecond)
}

// addVoter asks the server at to make server a voter of a keyspace, and waits until it is.
func (c *cluster) addVoter(ctx context.Context, at, keyspace, server string) {
	c.t.Helper()
	if _, err := c.hosts[at].AddVoter(ctx, keyspace, server); err != nil {
		c.t.Fatal(err)
	}
	if err := c.hosts[at].AwaitVoter(ctx, keyspace, server, true); err != nil {
		c.t.Fatal(err)
	}
}

// drain asks the server at to drain server, and waits until it is drained.
func (c *cluster) drain(ctx context.Context, at, server string) {
	c.t.Helper()
	if err := c.hosts[at].Drain(ctx, server); err != nil {
		c.t.Fatal(err)
	}
	if err := c.hosts[at].AwaitDrained(ctx, server); err != nil {
		c.t.Fatalf("drain %s: %v", server, err)
	}
}

// wipe deletes the data directory of a stopped server.
func (c *cluster) wipe(name string) {
	c.t.Helper()
	if err := os.RemoveAll(filepath.Join(c.dir, name)); err != nil {
		c.t.Fatal(err)
	}
}
