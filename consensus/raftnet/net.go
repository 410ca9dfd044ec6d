package raftnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/streams"
)

// layerName is the name of the stream layer that carries Raft RPCs. No group has this
// name.
const layerName = "_raft"

// The call kinds of Raft RPCs.
const (
	kindAppend    calls.Kind = iota + 1 // executed in the order sent
	kindHeartbeat                       // AppendEntries that only announces the leader
	kindVote
	kindPreVote
	kindTimeoutNow
)

// Error codes of Raft RPCs. The error text must never contain "unexpected command",
// because Raft treats such an error as a granted pre-vote.
const (
	refusedAbsent uint8 = iota + 1 // the replica does not exist here, or is closing
	refusedBusy                    // the replica's append queue is full
	refusedFailed                  // Raft returned an error
)

// silence is how long a connection may receive nothing before it is pinged. A dead
// connection is closed after twice this time. The value is small, so that a dead
// connection does not delay vote requests for much longer than an election timeout.
const silence = 500 * time.Millisecond

// A Net sends and receives the Raft messages of all groups on a node. It is safe for
// concurrent use.
type Net struct {
	mux    *streams.Mux
	layer  *streams.Layer
	client *calls.Client
	server *calls.Server

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu      sync.RWMutex // protects members
	members map[string]*Member

	pathMu sync.Mutex      // protects paths
	paths  map[string]path // by replica address
}

// Open returns a Net that uses the streams of mux, and starts serving requests. The
// mux's dialer is called with replica addresses. The caller must call Close.
func Open(mux *streams.Mux, o *calls.Options) (*Net, error) {
	layer, err := mux.Layer(layerName)
	if err != nil {
		return nil, fmt.Errorf("open Raft stream layer: %w", err)
	}
	n := &Net{mux: mux, layer: layer, members: make(map[string]*Member), paths: make(map[string]path)}
	opt := calls.Options{}
	if o != nil {
		opt = *o
	}
	opt.Silence, opt.DialTimeout, opt.Ended = silence, max(opt.DialTimeout, rpcTimeout), n.notifyBroken
	o = &opt
	n.client = calls.NewClient(func(ctx context.Context, addr string) (net.Conn, error) { return layer.Dial(ctx, layerName, addr) }, o)
	n.server = calls.NewServer(n, o)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.work.Go(func() { n.server.Run(n.ctx, layer.Accept) })
	return n, nil
}

// Close closes all connections. Close the members first. It is safe to call more than
// once.
func (n *Net) Close() error {
	n.cancel()
	err := errors.Join(n.layer.Close(), n.client.Close())
	n.work.Wait()
	return err
}

// Member registers and returns the transport of the group's local replica, whose
// address is addr. The caller must close it. Errors are those of streams.Mux.Layer.
func (n *Net) Member(group, addr string) (*Member, error) {
	m := &Member{
		net: n, group: group, addr: addr, rpcs: make(chan raft.RPC, 1), queue: make(chan queuedAppend, appendQueueSize),
		snapshots: make(chan struct{}, maxSnapshots),
	}
	var err error
	if m.layer, err = n.mux.Layer(m.nameAt(addr)); err != nil {
		return nil, err
	}
	m.ctx, m.cancel = context.WithCancel(n.ctx)
	n.mu.Lock()
	n.members[m.nameAt(addr)] = m
	n.mu.Unlock()
	// Run on n.work rather than m.work, so that Member.Close does not wait for a
	// blocked connection.
	n.work.Go(m.appendLoop)
	m.work.Go(m.acceptSnapshots)
	return m, nil
}

func (n *Net) member(name string) *Member {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.members[name]
}

func (n *Net) unregister(m *Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if name := m.nameAt(m.addr); n.members[name] == m {
		delete(n.members, name)
	}
}

// notifyBroken tells every member's Observer that the connection to addr has closed,
// and makes the next probe due.
func (n *Net) notifyBroken(addr string) {
	n.updatePath(addr, func(p *path) { p.probedAt = time.Time{} })
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, m := range n.members {
		if o := m.observer.Load(); o != nil {
			o.Broken(raft.ServerAddress(addr))
		}
	}
}

func noReplicaError(name string) error {
	return &calls.Refusal{Code: refusedAbsent, Detail: "this server has no replica " + name}
}

// Take implements calls.Sequencer. It queues AppendEntries requests so that Raft
// receives them in order.
func (n *Net) Take(name string, kind calls.Kind, body []byte, answer func([]byte, error)) bool {
	if kind != kindAppend {
		return false
	}
	m := n.member(name)
	if m == nil {
		return false // Serve returns the refusal
	}
	return m.enqueueAppend(body, answer)
}

// Serve implements calls.Handler.
func (n *Net) Serve(ctx context.Context, name string, kind calls.Kind, body []byte) ([]byte, error) {
	m := n.member(name)
	if m == nil {
		return nil, noReplicaError(name)
	}
	switch kind {
	case kindAppend:
		return nil, &calls.Refusal{Code: refusedBusy, Detail: "the replica's queue of Raft AppendEntries requests is full"} // appends reach Serve only if Take could not queue them
	case kindHeartbeat:
		req := new(raft.AppendEntriesRequest)
		if err := decode(slices.Clone(body), req, (*coder).append); err != nil {
			return nil, err
		}
		if !IsHeartbeat(req) { // a real append must not overtake the queued ones
			return nil, fmt.Errorf("%w: a request marked as a heartbeat carries log entries or log indexes", errMalformed)
		}
		return m.answerHeartbeat(ctx, req)
	case kindVote:
		return decodeAndDispatch(ctx, m, (*coder).vote, body)
	case kindPreVote:
		return decodeAndDispatch(ctx, m, (*coder).preVote, body)
	case kindTimeoutNow:
		return decodeAndDispatch(ctx, m, (*coder).timeoutNow, body)
	}
	return nil, fmt.Errorf("%w: unknown RPC kind %d", errMalformed, kind)
}

// decodeAndDispatch decodes a request and passes it to Raft. It copies body, because
// Raft may retain the request.
func decodeAndDispatch[T any](ctx context.Context, m *Member, describe func(*coder, *T), body []byte) ([]byte, error) {
	command := new(T)
	if err := decode(slices.Clone(body), command, describe); err != nil {
		return nil, err
	}
	return m.dispatch(ctx, command)
}
