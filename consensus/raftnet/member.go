package raftnet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/streams"
)

const (
	// rpcTimeout limits each RPC to another replica. A large request gets another second
	// for every minRate bytes. Otherwise a follower behind a slow link would never receive
	// a full chunk in time, and could not catch up.
	rpcTimeout = 2 * time.Second
	minRate    = 128 << 10
	// chunkBytes limits the size of the log entries in one message, so that a large
	// append does not hold up other groups on the connection. A single larger entry is
	// sent alone.
	chunkBytes = 1 << 20
)

// A Member is the raft.Transport of one replica. It is safe for concurrent use.
type Member struct {
	net            *Net
	group, addr    string
	layer          *streams.Layer // carries snapshots
	rpcs           chan raft.RPC
	queue          chan queuedAppend
	snapshots      chan struct{} // semaphore for incoming snapshots
	fastHeartbeat  atomic.Pointer[func(*raft.AppendEntriesRequest) *raft.AppendEntriesResponse]
	snapshotFilter atomic.Pointer[func(*raft.InstallSnapshotRequest) *raft.InstallSnapshotResponse]
	appendFilter   atomic.Pointer[func(*raft.AppendEntriesRequest)]
	observer       atomic.Pointer[Observer]
	Refused        atomic.Uint64   // incoming appends and snapshots rejected because too many were waiting
	ctx            context.Context // canceled when the Member or its Net is closed
	cancel         context.CancelFunc
	work           sync.WaitGroup // goroutines that receive snapshots

	mu     sync.Mutex // protects closed
	closed bool       // set by Close; enqueueAppend then rejects requests
}

// An Observer receives transport events that raft.Transport does not expose. Its
// functions must not block.
type Observer struct {
	// Answered is called with the result of each pipelined AppendEntries request, after
	// the result has been queued for Raft. err comes from the connection or from the
	// follower.
	Answered func(to raft.Server, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, err error)
	// Broken is called when the connection to a node has closed, which may mean that
	// the node restarted. A pipeline with no request in flight does not notice, and
	// continues on the next connection.
	Broken func(addr raft.ServerAddress)
}

var (
	_ raft.Transport   = (*Member)(nil)
	_ raft.WithPreVote = (*Member)(nil)
	_ raft.WithClose   = (*Member)(nil)
)

// nameAt returns the name under which the group's replica at addr receives calls and
// streams.
func (m *Member) nameAt(addr string) string { return m.group + "@" + addr }

// Observe sets the observer. Call it before starting Raft.
func (m *Member) Observe(o *Observer) { m.observer.Store(o) }

// Consumer implements raft.Transport.
func (m *Member) Consumer() <-chan raft.RPC { return m.rpcs }

// LocalAddr implements raft.Transport.
func (m *Member) LocalAddr() raft.ServerAddress { return raft.ServerAddress(m.addr) }

// EncodePeer implements raft.Transport.
func (m *Member) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

// DecodePeer implements raft.Transport.
func (m *Member) DecodePeer(addr []byte) raft.ServerAddress { return raft.ServerAddress(addr) }

// SetHeartbeatHandler implements raft.Transport, but ignores the handler, which is
// unsafe. It runs concurrently with Raft's main loop and can change the term. The main
// loop could then, still acting as leader, store an entry under another leader's term.
func (m *Member) SetHeartbeatHandler(func(raft.RPC)) {}

// SetFastHeartbeatHandler sets a fast handler for heartbeats that change no state, so that they
// are answered even while Raft's main loop is busy. If f returns nil, the heartbeat is
// passed to the main loop.
func (m *Member) SetFastHeartbeatHandler(f func(*raft.AppendEntriesRequest) *raft.AppendEntriesResponse) {
	m.fastHeartbeat.Store(&f)
}

// SetAppendFilter sets a function that may change an incoming AppendEntries request before
// Raft receives it. Heartbeats bypass the function.
func (m *Member) SetAppendFilter(f func(*raft.AppendEntriesRequest)) { m.appendFilter.Store(&f) }

// SetSnapshotFilter sets a function that can answer an InstallSnapshot request without
// installing the snapshot. If f returns nil, the snapshot is passed to Raft. f must not
// wait for Close.
func (m *Member) SetSnapshotFilter(f func(*raft.InstallSnapshotRequest) *raft.InstallSnapshotResponse) {
	m.snapshotFilter.Store(&f)
}

// Close aborts the member's RPCs and snapshot transfers. It is safe to call more than
// once.
func (m *Member) Close() error {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.cancel()
	m.net.unregister(m)
	err := m.layer.Close()
	m.work.Wait()
	return err
}

// IsHeartbeat reports whether req is a heartbeat, by the same test as
// raft.NetworkTransport.
func IsHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}

// timeoutFor returns the time limit for an RPC with a request of the given size.
func timeoutFor(bytes int) time.Duration {
	return rpcTimeout + time.Duration(bytes/minRate)*time.Second
}

// roundTrip sends req and decodes the response into resp.
func roundTrip[Q, A any](m *Member, to raft.ServerAddress, kind calls.Kind, req *Q, describeReq func(*coder, *Q), resp *A, describeResp func(*coder, *A)) error {
	body := encode(nil, req, describeReq)
	ctx, cancel := context.WithTimeout(m.ctx, timeoutFor(len(body)))
	defer cancel()
	answer, err := m.net.client.Call(ctx, string(to), m.nameAt(string(to)), kind, body)
	if err != nil {
		return err
	}
	return decode(answer, resp, describeResp)
}

// AppendEntries implements raft.Transport. It splits a large request into chunks, and
// stops at the first one that fails.
func (m *Member) AppendEntries(_ raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	kind := kindAppend
	if IsHeartbeat(req) {
		kind = kindHeartbeat
	}
	for rest := req; rest != nil; {
		var chunk *raft.AppendEntriesRequest
		chunk, rest = splitAppend(rest)
		if err := roundTrip(m, to, kind, chunk, (*coder).append, resp, (*coder).appendAnswer); err != nil {
			return err
		}
		if !resp.Success || resp.Term > req.Term {
			return nil
		}
	}
	return nil
}

// StartAppend is the asynchronous form of AppendEntries, for a request without entries.
// If it returns nil, done is called exactly once, and must not block.
func (m *Member) StartAppend(to raft.ServerAddress, req *raft.AppendEntriesRequest, done func(*raft.AppendEntriesResponse, error)) error {
	return m.net.client.Start(string(to), m.nameAt(string(to)), kindAppend, encode(nil, req, (*coder).append), func(answer []byte, err error) {
		resp := new(raft.AppendEntriesResponse)
		if err == nil {
			err = decode(answer, resp, (*coder).appendAnswer)
		}
		done(resp, err)
	})
}

// splitAppend splits req into two valid AppendEntries requests. The first, chunk, fits
// in one message. The second, rest, continues after the last entry of the first, and is
// nil if all of req fits.
func splitAppend(req *raft.AppendEntriesRequest) (chunk, rest *raft.AppendEntriesRequest) {
	n, bytes := 0, 0
	for _, e := range req.Entries {
		bytes += len(e.Data) + len(e.Extensions) + maxEntryOverhead
		if n > 0 && bytes > chunkBytes {
			break
		}
		n++
	}
	if n == len(req.Entries) {
		return req, nil
	}
	first, then := *req, *req
	first.Entries, then.Entries = req.Entries[:n], req.Entries[n:]
	last := first.Entries[n-1]
	// Cap the commit index at the end of the chunk. Beyond it, the follower may still
	// have entries from another leader, which it would otherwise treat as committed.
	first.LeaderCommitIndex = min(first.LeaderCommitIndex, last.Index)
	then.PrevLogEntry, then.PrevLogTerm = last.Index, last.Term
	return &first, &then
}

// RequestVote implements raft.Transport.
func (m *Member) RequestVote(_ raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return roundTrip(m, to, kindVote, req, (*coder).vote, resp, (*coder).voteAnswer)
}

// RequestPreVote implements raft.WithPreVote.
func (m *Member) RequestPreVote(_ raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return roundTrip(m, to, kindPreVote, req, (*coder).preVote, resp, (*coder).preVoteAnswer)
}

// TimeoutNow implements raft.Transport.
func (m *Member) TimeoutNow(_ raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return roundTrip(m, to, kindTimeoutNow, req, (*coder).timeoutNow, resp, (*coder).timeoutNowAnswer)
}
