package raftnet

import (
	"bytes"
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// appendQueueSize limits the incoming AppendEntries requests that may wait for one
// replica. Further requests are rejected. The limit is sufficient: a leader has at most
// maxWindow appends and one commit index update outstanding.
const appendQueueSize = 32

// A queuedAppend is a received AppendEntries request, with the callback that sends its
// response.
type queuedAppend struct {
	req    *raft.AppendEntriesRequest
	answer func([]byte, error)
}

// enqueueAppend decodes an AppendEntries request and queues it for appendLoop. It
// returns false if the queue is full or the member is closed. A malformed request is
// queued too, so that appendLoop answers it with an error.
func (m *Member) enqueueAppend(body []byte, answer func([]byte, error)) bool {
	req := new(raft.AppendEntriesRequest)
	if decode(bytes.Clone(body), req, (*coder).append) != nil { // clone, because Raft retains the entries
		req = nil // appendLoop reports the error; answering here could block the reader
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	select {
	case m.queue <- queuedAppend{req, answer}:
		return true
	default:
		m.Refused.Add(1)
		return false
	}
}

// appendLoop passes the queued AppendEntries requests to Raft in order. Handling one at
// a time costs nothing, because Raft's main loop is sequential too.
func (m *Member) appendLoop() {
	for {
		select {
		case a := <-m.queue:
			if a.req == nil {
				a.answer(nil, errMalformed)
				continue
			}
			if filter := m.appendFilter.Load(); filter != nil {
				(*filter)(a.req)
			}
			answer, err := m.dispatch(m.ctx, a.req)
			failpoint.Hit("raftnet.append.before-answer")
			a.answer(answer, err)
		case <-m.ctx.Done():
			for { // reject the requests that are still queued
				select {
				case a := <-m.queue:
					a.answer(nil, noReplicaError(m.nameAt(m.addr)))
				default:
					return
				}
			}
		}
	}
}

// dispatch passes a request to Raft's main loop and returns the encoded response.
func (m *Member) dispatch(ctx context.Context, command any) ([]byte, error) {
	responses := make(chan raft.RPCResponse, 1)
	select {
	case m.rpcs <- raft.RPC{Command: command, RespChan: responses}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-m.ctx.Done():
		return nil, noReplicaError(m.nameAt(m.addr))
	}
	return m.await(ctx, responses)
}

// answerHeartbeat is like dispatch, but first offers the heartbeat to the fast handler,
// which does not wait for Raft's main loop.
func (m *Member) answerHeartbeat(ctx context.Context, req *raft.AppendEntriesRequest) ([]byte, error) {
	if handler := m.fastHeartbeat.Load(); handler != nil {
		if resp := (*handler)(req); resp != nil {
			return encode(nil, resp, (*coder).appendAnswer), nil
		}
	}
	return m.dispatch(ctx, req)
}

// TryDeliver passes req to the local Raft instance and discards the response. It does not
// block: if another request is already waiting for Raft's main loop, req is dropped.
func (m *Member) TryDeliver(req *raft.AppendEntriesRequest) {
	select {
	case m.rpcs <- raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}:
	default:
	}
}

func (m *Member) await(ctx context.Context, responses <-chan raft.RPCResponse) ([]byte, error) {
	select {
	case r := <-responses:
		return encodeResponse(r)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-m.ctx.Done():
		return nil, noReplicaError(m.nameAt(m.addr))
	}
}

func encodeResponse(r raft.RPCResponse) ([]byte, error) {
	if r.Error != nil {
		return nil, &calls.Refusal{Code: refusedFailed, Detail: r.Error.Error()}
	}
	switch r := r.Response.(type) {
	case *raft.AppendEntriesResponse:
		return encode(nil, r, (*coder).appendAnswer), nil
	case *raft.RequestVoteResponse:
		return encode(nil, r, (*coder).voteAnswer), nil
	case *raft.RequestPreVoteResponse:
		return encode(nil, r, (*coder).preVoteAnswer), nil
	case *raft.TimeoutNowResponse:
		return nil, nil
	case *raft.InstallSnapshotResponse:
		return encode(nil, r, (*coder).snapshotAnswer), nil
	}
	return nil, fmt.Errorf("internal error: unexpected Raft response of type %T", r.Response)
}
