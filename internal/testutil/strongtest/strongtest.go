// Package strongtest provides strong keyspaces for tests. Each is a real single-replica
// Raft group with an in-memory log and network, so it works in virtual time. Tests can
// inject faults before and after each call.
package strongtest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/strong"
)

// A Keyspace is a strong keyspace for a test. It implements client.StrongCaller, and
// rejects calls for other keyspace names. It is safe for concurrent use.
type Keyspace struct {
	*strong.Space
	replica      *replica.Replica
	level        atomic.Int64
	membersKnown atomic.Bool // whether the protocol versions of the replicas' nodes are known

	mu     sync.Mutex // protects the fields below
	before Fault
	after  Fault
	calls  int
}

// A Fault is a hook that runs before or after a call. If it returns an error, the call
// fails with that error.
type Fault func(ctx context.Context, call *client.StrongCall) error

// noPeers is the RPC client of a replica without peers. Every call fails.
type noPeers struct{}

func (noPeers) Call(context.Context, string, string, calls.Kind, []byte) ([]byte, error) {
	return nil, calls.ErrNotSent
}

// Open creates an empty keyspace, which is closed when the test ends.
func Open(t testing.TB, name string) *Keyspace {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const self = "n1/disk"
	host := testnet.New(1).Host("n1")
	ln, err := host.ListenTCP(":0")
	must(err)
	mux := streams.New(ln, host.DialTCP)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := mux.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	wire, err := raftnet.Open(mux, nil)
	must(err)
	transport, err := wire.Member(name, self)
	must(err)
	r, err := replica.Open(replica.Config{
		Group: group.Config{
			ID: self, Dir: t.TempDir(), Log: raft.NewInmemStore(), Transport: transport, Bootstrap: []group.Server{{ID: self, Addr: self}},
		},
		Name: name, Node: "n1", Calls: noPeers{},
	})
	must(err)
	t.Cleanup(func() {
		if err := r.Close(context.Background()); err != nil {
			t.Error(err)
		}
		if err := wire.Close(); err != nil {
			t.Error(err)
		}
		cancel()
		running.Wait()
	})
	ready, cancelReady := context.WithTimeout(context.Background(), time.Minute)
	defer cancelReady()
	_, err = r.Read(ready) // blocks until the replica is the leader
	must(err)
	k := &Keyspace{replica: r}
	k.level.Store(strong.ProgramProtocol)
	k.membersKnown.Store(true)
	k.Space = strong.New(name, r, func(nodes ...string) int {
		if len(nodes) > 0 && !k.membersKnown.Load() {
			return 0
		}
		return int(k.level.Load())
	})
	return k
}

// SetLevel sets the protocol version that all nodes of the cluster appear to support. The
// default is strong.ProgramProtocol.
func (k *Keyspace) SetLevel(level int) { k.level.Store(int64(level)) }

// SetMembersKnown sets whether the nodes that have replicas appear to be known members.
// If not, their level is reported as 0. The default is true.
func (k *Keyspace) SetMembersKnown(known bool) { k.membersKnown.Store(known) }

// SetFaults sets the hooks that run before and after each call. Either may be nil.
func (k *Keyspace) SetFaults(before, after Fault) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.before, k.after = before, after
}

// Calls returns the number of calls received through StrongCall.
func (k *Keyspace) Calls() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.calls
}

// State returns a view of the replica's current state.
func (k *Keyspace) State() *machine.View { return k.replica.View() }

// StrongCall implements client.StrongCaller.
func (k *Keyspace) StrongCall(ctx context.Context, name string, call *client.StrongCall) (client.StrongReply, error) {
	if name != k.Name() {
		return client.StrongReply{}, fmt.Errorf("%w: keyspace %s", client.ErrNotFound, name)
	}
	k.mu.Lock()
	k.calls++
	before, after := k.before, k.after
	k.mu.Unlock()
	if before != nil {
		if err := before(ctx, call); err != nil {
			return client.StrongReply{}, err
		}
	}
	reply, err := k.Call(ctx, call)
	if after != nil {
		if err := after(ctx, call); err != nil {
			return client.StrongReply{}, err
		}
	}
	return reply, err
}
