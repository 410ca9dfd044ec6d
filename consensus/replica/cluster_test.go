package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

const groupName = "g"

// A testCluster runs the replicas of one group on an in-memory network, in virtual
// time.
type testCluster struct {
	t       *testing.T
	network *testnet.Network
	members []*member

	bundles       atomic.Int64 // number of bundles sent
	rejectBundles atomic.Bool  // the members treat a bundle as one command, as older versions do

	mu    sync.Mutex // protects the fields below
	calls int
	// handle, if not nil, intercepts each RPC. Calling deliver passes the RPC to its
	// target.
	handle func(to *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error)
}

type member struct {
	*Replica
	node, addr string
	log        *gatedLog
	wire       *raftnet.Net
	stop       func()
}

// run starts n replicas, waits for a leader, and calls test.
func run(t *testing.T, n int, test func(t *testing.T, r *testCluster)) {
	t.Helper()
	dirs := make([]string, n)
	for i := range dirs {
		dirs[i] = t.TempDir()
	}
	synctest.Test(t, func(t *testing.T) {
		r := &testCluster{t: t, network: testnet.New(1)}
		var voters []group.Server
		for i := range n {
			m := &member{node: fmt.Sprint("n", i), addr: fmt.Sprintf("n%d/disk", i), log: &gatedLog{InmemStore: raft.NewInmemStore()}}
			r.members = append(r.members, m)
			voters = append(voters, group.Server{ID: m.addr, Addr: m.addr})
		}
		for i, m := range r.members {
			r.open(m, dirs[i], voters)
		}
		defer r.close()
		r.leader()
		test(t, r)
	})
}

func (r *testCluster) close() {
	r.intercept(nil)
	for _, m := range r.members {
		m.log.open()
		if err := m.Close(context.Background()); err != nil {
			r.t.Error(err)
		}
		if err := m.wire.Close(); err != nil {
			r.t.Error(err)
		}
		m.stop()
	}
}

func (r *testCluster) open(m *member, dir string, voters []group.Server) {
	r.t.Helper()
	var err error
	m.Replica, err = Open(Config{Group: r.connect(m, dir, voters), Name: groupName, Node: m.node, Calls: r})
	if err != nil {
		r.t.Fatal(err)
	}
}

// connect attaches m to the network and returns its group configuration.
func (r *testCluster) connect(m *member, dir string, voters []group.Server) group.Config {
	r.t.Helper()
	must := func(err error) {
		r.t.Helper()
		if err != nil {
			r.t.Fatal(err)
		}
	}
	ln, err := r.network.Host(m.addr).Listen()
	must(err)
	mux := streams.New(ln, r.network.Host(m.addr).Dial)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := mux.Run(ctx); err != nil {
			r.t.Error(err)
		}
	})
	m.stop = func() {
		cancel()
		running.Wait()
	}
	m.wire, err = raftnet.Open(mux, nil)
	must(err)
	transport, err := m.wire.Member(groupName, m.addr)
	must(err)
	return group.Config{ID: m.addr, Dir: dir, Log: m.log, Transport: transport, Bootstrap: voters}
}

// Call implements Caller.
func (r *testCluster) Call(ctx context.Context, node, name string, kind calls.Kind, body []byte) ([]byte, error) {
	i := slices.IndexFunc(r.members, func(m *member) bool { return m.node == node })
	if i < 0 || name != groupName {
		return nil, calls.ErrNotSent
	}
	r.mu.Lock()
	r.calls++
	handle := r.handle
	r.mu.Unlock()
	isBundle := kind == CallPropose && len(body) > 0 && body[0] == bundleMarker
	if isBundle {
		r.bundles.Add(1)
	}
	deliver := func() ([]byte, error) {
		if isBundle && r.rejectBundles.Load() {
			return nil, toRefusal(checkForwarded(body))
		}
		if reply, ok := r.members[i].ServeNow(kind, slices.Clone(body)); ok { // try the fast path first, as package host does
			return reply, nil
		}
		return r.members[i].Serve(ctx, kind, slices.Clone(body))
	}
	if handle == nil {
		return deliver()
	}
	return handle(r.members[i], kind, deliver)
}

// intercept routes all further RPCs through handle. A nil handle restores direct
// delivery.
func (r *testCluster) intercept(handle func(to *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handle = handle
}

// callCount returns the number of RPCs so far.
func (r *testCluster) callCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.calls
}

// leader waits until one of the given members (by default, any member) runs the leader
// tasks and all of them follow it, and returns that member.
func (r *testCluster) leader(among ...*member) *member {
	r.t.Helper()
	if among == nil {
		among = r.members
	}
	for range 10_000 {
		for _, m := range among {
			k, _ := m.tasks.lockKeeper()
			m.tasks.mu.Unlock()
			if k != nil && !slices.ContainsFunc(among, func(o *member) bool { return o.group.Leader().ID != m.addr }) {
				return m
			}
		}
		time.Sleep(time.Millisecond)
	}
	r.t.Fatal("no leader within 10s")
	return nil
}

// followers returns all members except leader.
func (r *testCluster) followers(leader *member) (others []*member) {
	for _, m := range r.members {
		if m != leader {
			others = append(others, m)
		}
	}
	return others
}

// isolate cuts or restores Raft traffic between m and the other members. RPCs through
// Call are not affected.
func (r *testCluster) isolate(m *member, cut bool) {
	for _, o := range r.followers(m) {
		for _, pair := range [...][2]string{{m.addr, o.addr}, {o.addr, m.addr}} {
			if cut {
				r.network.Cut(pair[0], pair[1])
			} else {
				r.network.Reconnect(pair[0], pair[1])
			}
		}
	}
}

// A gatedLog is an in-memory log. While it is shut, writes of command entries block.
type gatedLog struct {
	*raft.InmemStore

	mu       sync.Mutex // protects the fields below
	gate     chan struct{}
	commands [][]byte // data of the stored command entries, in order
}

func (l *gatedLog) shut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gate = make(chan struct{})
}

// open unblocks writes. It may be called more than once.
func (l *gatedLog) open() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gate != nil {
		close(l.gate)
		l.gate = nil
	}
}

// entries returns the data of the command entries stored so far.
func (l *gatedLog) entries() [][]byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.commands)
}

func (l *gatedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *gatedLog) StoreLogs(entries []*raft.Log) error {
	l.mu.Lock()
	gate := l.gate
	l.mu.Unlock()
	if gate != nil && slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type == raft.LogCommand }) {
		<-gate
	}
	l.mu.Lock()
	for _, e := range entries {
		if e.Type == raft.LogCommand {
			l.commands = append(l.commands, e.Data)
		}
	}
	l.mu.Unlock()
	return l.InmemStore.StoreLogs(entries)
}

// put returns a transaction that writes one key.
func put(key string, value []byte) *machine.Txn {
	return &machine.Txn{Then: []machine.Op{&machine.Put{Key: key, Value: value}}}
}

// encoded returns body as an encoded command without a request ID.
func encoded(t *testing.T, body machine.Body) []byte {
	t.Helper()
	cmd, err := (&machine.Command{Body: body}).AppendBinary(nil)
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}

// mustDo applies a command through m, and fails the test on any error.
func mustDo(t *testing.T, m *member, body machine.Body) Done {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d, err := m.Do(ctx, body, machine.Request{})
	if err = errors.Join(err, d.Err); err != nil {
		t.Fatal(err)
	}
	return d
}

// valueAt returns the value of key in v, or "" if the key does not exist.
func valueAt(v *machine.View, key string) string {
	if e := v.Get(key); e != nil {
		return string(e.Value)
	}
	return ""
}
