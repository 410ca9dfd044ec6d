// Package strongtest opens strong keyspaces for tests: real ones, each with one replica whose log
// and network are in memory. They work in virtual time. Faults are injected around their calls.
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
	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/node/strong"
)

// A Keyspace is one strong keyspace. It implements client.StrongCaller, for its own name
// only. Safe for concurrent use.
type Keyspace struct {
	*strong.Space
	replica *replica.Replica
	level   atomic.Int64
	met     atomic.Bool // the cluster has heard of the member that has the replica

	mu     sync.Mutex // protects the fields below
	before Fault
	after  Fault
	calls  int
}

// A Fault is asked before or after a call is carried out; its error is what the caller
// sees.
type Fault func(ctx context.Context, call *client.StrongCall) error

// alone is the calls to other members: there are none.
type alone struct{}

func (alone) Call(context.Context, string, string, calls.Kind, []byte) ([]byte, error) {
	return nil, calls.ErrNotSent
}

// Open makes an empty keyspace, which lives until the test ends.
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
		Name: name, Node: "n1", Calls: alone{},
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
	ready, ended := context.WithTimeout(context.Background(), time.Minute)
	defer ended()
	_, err = r.Read(ready) // once it leads
	must(err)
	k := &Keyspace{replica: r}
	k.level.Store(machine.MaxLevel)
	k.met.Store(true)
	k.Space = strong.New(name, r, func(nodes ...string) int {
		if len(nodes) > 0 && !k.met.Load() {
			return 0
		}
		return int(k.level.Load())
	})
	return k
}

// SetLevel sets what all nodes of the cluster are said to understand; see machine.Raise.
func (k *Keyspace) SetLevel(level int) { k.level.Store(int64(level)) }

// SetMet sets whether the node has heard of the members that have replicas. It has at first.
func (k *Keyspace) SetMet(met bool) { k.met.Store(met) }

// SetFaults sets what is asked before and after each call; nil: nothing.
func (k *Keyspace) SetFaults(before, after Fault) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.before, k.after = before, after
}

// Calls is how many calls have come.
func (k *Keyspace) Calls() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.calls
}

// State is the state now.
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
