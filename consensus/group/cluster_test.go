package group_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// kv is a state machine of "key=value" commands.
type kv struct {
	mu       sync.Mutex // protects the fields below
	values   map[string]string
	commands int
	restored bool
	block    chan struct{} // if not nil, Apply blocks until it is closed
}

func newKV() *kv { return &kv{values: make(map[string]string)} }

func (k *kv) Apply(_ uint64, cmd []byte) any {
	k.mu.Lock()
	block := k.block
	k.mu.Unlock()
	if block != nil {
		<-block
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	key, value, _ := strings.Cut(string(cmd), "=")
	before := k.values[key]
	k.values[key] = value
	k.commands++
	return before
}

func (k *kv) Snapshot() (group.Snapshot, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return kvSnapshot{maps.Clone(k.values), k.commands}.Write, nil
}

type kvSnapshot struct {
	Values   map[string]string
	Commands int
}

func (s kvSnapshot) Write(w io.Writer) error { return json.NewEncoder(w).Encode(s) }

func (k *kv) Restore(r io.Reader) error {
	var s kvSnapshot
	if err := json.NewDecoder(r).Decode(&s); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.values, k.commands, k.restored = s.Values, s.Commands, true
	return nil
}

func (k *kv) get(key string) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.values[key]
}

func (k *kv) state() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	var b bytes.Buffer
	for _, key := range slices.Sorted(maps.Keys(k.values)) {
		fmt.Fprintf(&b, "%s=%s ", key, k.values[key])
	}
	return fmt.Sprint(b.String(), k.commands)
}

// A cluster is a set of nodes on an in-memory network. Each node runs a replica of
// every group in names, and they share the node's listener and log store.
type cluster struct {
	t       *testing.T
	network *testnet.Network
	dir     string
	names   []string
	config  func(*group.Config)
	beats   bool // heartbeats are coalesced
	nodes   []*node
}

type node struct {
	id     string
	dir    string
	store  *logstore.Store
	groups map[string]*group.Group
	fsms   map[string]*kv
	beats  *testCoalescer
	open   func(name string) // opens the node's replica of a group
	stop   func()
}

// newCluster starts n nodes, which are stopped when the test ends. It must be called in
// a synctest bubble.
func newCluster(t *testing.T, n int, names []string, config func(*group.Config)) *cluster {
	t.Helper()
	return startCluster(t, n, names, config, false)
}

// newCoalescingCluster is like newCluster, but with coalesced heartbeats.
func newCoalescingCluster(t *testing.T, n int, names []string, config func(*group.Config)) *cluster {
	t.Helper()
	return startCluster(t, n, names, config, true)
}

func startCluster(t *testing.T, n int, names []string, config func(*group.Config), beats bool) *cluster {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "meshkv-group")
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	c := &cluster{t: t, network: testnet.New(1), dir: dir, names: names, config: config, beats: beats}
	for i := range n {
		c.nodes = append(c.nodes, &node{id: fmt.Sprint("n", i), dir: filepath.Join(dir, fmt.Sprint("n", i))})
	}
	for _, n := range c.nodes {
		c.start(n)
	}
	t.Cleanup(c.stop)
	return c
}

func (c *cluster) servers() (s []group.Server) {
	for _, n := range c.nodes {
		s = append(s, group.Server{ID: n.id, Addr: n.id})
	}
	return s
}

func (c *cluster) start(n *node) {
	c.t.Helper()
	must := func(err error) {
		if err != nil {
			c.t.Fatal(err)
		}
	}
	must(os.MkdirAll(n.dir, 0o700))
	ln, err := c.network.Host(n.id).Listen()
	must(err)
	mux := streams.New(ln, c.network.Host(n.id).Dial)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := mux.Run(ctx); err != nil {
			c.t.Error(err)
		}
	})
	wire, err := raftnet.Open(mux, nil)
	must(err)
	n.store, err = logstore.Open(filepath.Join(n.dir, "raft.db"), nil)
	must(err)
	if c.beats {
		n.beats, err = newTestCoalescer(mux, c.network.Host(n.id).Dial)
		must(err)
	}
	n.groups, n.fsms = make(map[string]*group.Group), make(map[string]*kv)
	n.open = func(name string) {
		c.t.Helper()
		log, err := n.store.Group(name)
		must(err)
		member, err := wire.Member(name, n.id)
		must(err)
		n.fsms[name] = newKV()
		cfg := group.Config{
			ID: n.id, Dir: filepath.Join(n.dir, name), Log: log, Transport: member, FSM: n.fsms[name], Bootstrap: c.servers(),
		}
		if c.beats {
			cfg.Heartbeats, err = n.beats.Line(name)
			must(err)
		}
		if c.config != nil {
			c.config(&cfg)
		}
		n.groups[name], err = group.Open(cfg)
		must(err)
	}
	for _, name := range c.names {
		n.open(name)
	}
	n.stop = func() {
		if c.beats {
			n.beats.close()
		}
		must(wire.Close())
		cancel()
		running.Wait()
		must(n.store.Close())
		n.groups = nil
	}
}

// close shuts n down gracefully.
func (c *cluster) close(n *node) {
	c.t.Helper()
	for _, g := range n.groups {
		if err := g.Close(context.Background()); err != nil {
			c.t.Error(err)
		}
	}
	n.stop()
}

// kill simulates a crash of n: it is isolated first, and does not transfer leadership.
func (c *cluster) kill(n *node) {
	c.t.Helper()
	c.isolate(n)
	gone, cancel := context.WithCancel(context.Background())
	cancel()
	for _, g := range n.groups {
		if err := g.Close(gone); err != nil {
			c.t.Error(err)
		}
	}
	n.stop()
}

// requests returns the route for traffic on connections that from dialed.
func requests(from, to *node) testnet.Route {
	return testnet.Route{From: from.id, To: to.id, Traffic: testnet.Requests}
}

// replies returns the route for traffic on connections that from accepted.
func replies(from, to *node) testnet.Route {
	return testnet.Route{From: from.id, To: to.id, Traffic: testnet.Replies}
}

func (c *cluster) isolate(n *node) {
	for _, o := range c.nodes {
		c.network.Cut(n.id, o.id)
		c.network.Cut(o.id, n.id)
	}
}

func (c *cluster) heal(n *node) {
	for _, o := range c.nodes {
		c.network.Reconnect(n.id, o.id)
		c.network.Reconnect(o.id, n.id)
	}
}

func (c *cluster) stop() {
	c.t.Helper()
	for _, n := range c.nodes {
		if n.groups != nil {
			c.close(n)
		}
	}
}

func mustStatus(t *testing.T, g *group.Group) group.Status {
	t.Helper()
	s, err := g.Status()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustReadIndex(t *testing.T, g *group.Group) uint64 {
	t.Helper()
	index, err := g.ReadIndex(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return index
}

// await polls cond until it is true, for up to a minute of virtual time.
func await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// leader waits until one of the given nodes (by default, any node) leads the group, and
// returns it.
func (c *cluster) leader(name string, among ...*node) *node {
	c.t.Helper()
	if among == nil {
		among = c.nodes
	}
	var leader *node
	await(c.t, "a leader of "+name, func() bool {
		leader = nil
		for _, n := range among {
			s := mustStatus(c.t, n.groups[name])
			if s.State == "Leader" {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// without returns all nodes except n.
func (c *cluster) without(n *node) (others []*node) {
	for _, o := range c.nodes {
		if o != n {
			others = append(others, o)
		}
	}
	return others
}

// waitConverged waits until the given nodes (by default, all) have the same FSM state,
// and returns it.
func (c *cluster) waitConverged(name string, among ...*node) (state string) {
	c.t.Helper()
	if among == nil {
		among = c.nodes
	}
	await(c.t, "convergence of group "+name, func() bool {
		state = among[0].fsms[name].state()
		for _, n := range among {
			if n.fsms[name].state() != state {
				return false
			}
		}
		return true
	})
	return state
}

// put proposes cmd on the current leader, retrying until it is applied. It returns that
// leader.
func (c *cluster) put(name, cmd string, among ...*node) *node {
	c.t.Helper()
	for range 100 {
		n := c.leader(name, among...)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := n.groups[name].Propose(ctx, []byte(cmd))
		cancel()
		if err == nil {
			return n
		}
		if !errors.Is(err, group.ErrNotApplied) {
			c.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond) // until the new leader is known
	}
	c.t.Fatal("the command was not applied after 100 attempts")
	return nil
}

// compact takes snapshots on the given nodes, so that their logs are compacted up to
// the current entry.
func (c *cluster) compact(name string, among ...*node) {
	c.t.Helper()
	for range 2 { // two snapshots, because the log reaches back to the older one
		for _, n := range among {
			if err := n.groups[name].Snapshot(); err != nil {
				c.t.Fatal(err)
			}
		}
		time.Sleep(time.Second) // snapshot names contain the time in milliseconds
	}
}
