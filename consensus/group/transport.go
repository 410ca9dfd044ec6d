package group

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/heartbeat"
	"github.com/meshkv/meshkv/consensus/raftnet"
)

// transport wraps the raftnet transport and changes its behavior as follows:
//
//   - It records followers' responses in progress.
//   - It sends heartbeats through Config.Heartbeats where possible.
//   - An append to an unreachable follower waits until a heartbeat succeeds. Raft's own
//     backoff grows to 10 s, during which a restarted follower would receive no
//     entries.
//   - It caps the commit index of a request at the last entry on the local disk (see
//     asyncLog), and at the last entry that the request proves to match. Raft reads the
//     commit index after choosing the entries, so without the cap a follower could
//     commit later entries that it has from another leader.
//   - A pipeline drops empty appends whose commit index the follower already knows.
//     Raft creates one per follower after every commitTimeout.
//   - It sends nothing for a term that the leader has resigned; see Group.resign.
//   - It records which voters do not answer pre-votes, and asks for none while the replica
//     abstains; see Group.watchPaths.
type transport struct {
	*raftnet.Member
	progress     *progress
	capCommit    func(commit uint64) uint64
	onStart      func()          // called just before Raft starts its goroutines
	heartbeats   *heartbeat.Line // nil if heartbeats are not coalesced
	resigned     atomic.Uint64   // the last term in which this replica gave up leadership
	abstainUntil atomic.Pointer[time.Time]

	unansweredMu sync.Mutex      // protects unanswered
	unanswered   map[string]bool // IDs of the voters to which the last pre-vote request failed

	closing sync.Once
	closed  chan struct{}
}

func newTransport(m *raftnet.Member, p *progress, capCommit func(commit uint64) uint64, h *heartbeat.Line) *transport {
	m.Observe(&raftnet.Observer{
		Answered: func(to raft.Server, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, err error) {
			if err != nil {
				p.resetCommit(to.ID, req.Term)
			} else {
				p.recordAppend(to.ID, to.Address, req, resp)
			}
		},
		Broken: p.resetCommitAt,
	})
	return &transport{Member: m, progress: p, capCommit: capCommit, heartbeats: h, closed: make(chan struct{}), unanswered: make(map[string]bool)}
}

// SetHeartbeatHandler implements raft.Transport, but ignores the handler. Raft calls
// this method just before it starts its goroutines, so the call is used to detect that
// moment.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) { t.onStart() }

// Close aborts all RPCs in flight. It may be called more than once.
func (t *transport) Close() error {
	t.closing.Do(func() { close(t.closed) })
	if t.heartbeats != nil {
		t.heartbeats.Close()
	}
	return t.Member.Close()
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.hasResigned(req.Term) {
		return errResigned
	}
	if !raftnet.IsHeartbeat(req) {
		t.awaitReachable(id)
		return t.append(id, to, req, resp)
	}
	if err := t.heartbeat(id, to, req, resp); err != nil {
		t.progress.markUnreachable(id, req.Term)
		return err
	}
	if resp.Term > req.Term {
		// Raft ignores the term in the response to a heartbeat. Let its next empty append through, so that it steps down.
		t.progress.resetCommit(id, req.Term)
	}
	t.progress.markReachable(id)
	return nil
}

// heartbeat sends a heartbeat, as a separate RPC if it cannot be coalesced.
func (t *transport) heartbeat(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.sendCoalesced(id, to, req, resp) {
		return nil
	}
	t.progress.beats.Add(1)
	start := time.Now()
	err := t.Member.AppendEntries(id, to, req, resp)
	if err == nil && t.heartbeats != nil {
		t.heartbeats.ObserveRoundTrip(string(to), time.Since(start))
	}
	return err
}

// append sends an AppendEntries request that is not a heartbeat.
func (t *transport) append(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	t.progress.sent.Add(1)
	t.capRequest(req)
	err := t.Member.AppendEntries(id, to, req, resp)
	if err != nil {
		t.progress.markUnreachable(id, req.Term)
		return err
	}
	if !resp.Success && !resp.NoRetryBackoff && resp.Term == req.Term {
		return errFollowerStore
	}
	t.progress.recordAppend(id, to, req, resp)
	return nil
}

// errFollowerStore means that a follower could not store entries, perhaps because its
// disk is full. Raft would mistake the rejection for a log mismatch, and step back one
// entry per attempt until it had to send a snapshot.
var errFollowerStore = errors.New("the Raft follower could not store the entries; its disk may be full")

// capRequest lowers the commit index in req to the lesser of two limits: the last entry
// on the local disk, and the last entry that the follower is certain to share with the
// leader once it accepts req.
func (t *transport) capRequest(req *raft.AppendEntriesRequest) {
	end := req.PrevLogEntry
	if n := len(req.Entries); n > 0 {
		end = req.Entries[n-1].Index
	}
	req.LeaderCommitIndex = min(t.capCommit(req.LeaderCommitIndex), end)
}

// sendNotice sends an append without entries, to announce the commit index, and does
// not wait for the response. If it returns nil, done is called exactly once.
func (t *transport) sendNotice(to raft.Server, req *raft.AppendEntriesRequest, done func()) error {
	if t.hasResigned(req.Term) {
		return errResigned
	}
	t.progress.sent.Add(1)
	err := t.StartAppend(to.Address, req, func(resp *raft.AppendEntriesResponse, err error) {
		if err != nil {
			t.progress.markUnreachable(to.ID, req.Term)
		} else {
			t.progress.recordAppend(to.ID, to.Address, req, resp)
		}
		done()
	})
	if err != nil {
		t.progress.markUnreachable(to.ID, req.Term)
	}
	return err
}

// awaitReachable blocks while a follower is unreachable, for at most reachTimeout.
// After that the append proceeds, and Raft may count a failure.
func (t *transport) awaitReachable(id raft.ServerID) {
	reached := t.progress.unreachable(id)
	if reached == nil {
		return
	}
	timer := time.NewTimer(reachTimeout)
	defer timer.Stop()
	select {
	case <-reached:
	case <-timer.C:
	case <-t.closed:
	}
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if until := t.abstainUntil.Load(); until != nil && time.Now().Before(*until) {
		return errAbstains
	}
	err := t.Member.RequestPreVote(id, to, req, resp)
	t.unansweredMu.Lock()
	if err != nil {
		t.unanswered[string(id)] = true
	} else {
		delete(t.unanswered, string(id))
	}
	t.unansweredMu.Unlock()
	return err
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.hasResigned(req.Term) {
		return errResigned
	}
	err := t.Member.InstallSnapshot(id, to, req, resp, data)
	if err == nil && resp.Success {
		t.progress.recordMatch(id, to, req.Term, req.LastLogIndex, 0)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Member.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	p := inner.(*raftnet.Pipeline)
	return &pipeline{p, id, to, t, t.forwardHeartbeatAcks(p, id, to)}, nil
}

// appendRequest returns an AppendEntries request from this replica as the leader of
// term. Without further fields, it is a heartbeat.
func (g *Group) appendRequest(term uint64) raft.AppendEntriesRequest {
	self := g.transport.EncodePeer(raft.ServerID(g.cfg.ID), g.transport.LocalAddr())
	return raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(g.cfg.ID), Addr: self},
		Term:      term,
	}
}

// A pipeline wraps a raftnet.Pipeline. It drops redundant empty appends, and delivers
// the follower's heartbeat responses to Raft.
type pipeline struct {
	*raftnet.Pipeline
	to       raft.ServerID
	addr     raft.ServerAddress
	t        *transport
	stopAcks func() // stops the delivery of heartbeat responses
}

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.stopAcks()
	return p.Pipeline.Close()
}

// AppendEntries implements raft.AppendPipeline. It returns a nil future for a request
// that it drops. That is safe because Raft only uses the futures from Consumer.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.t.hasResigned(req.Term) {
		return nil, errResigned
	}
	p.t.capRequest(req)
	if len(req.Entries) == 0 && p.t.progress.isRedundant(p.to, req) {
		return nil, nil
	}
	p.t.progress.sent.Add(1)
	p.SetRoundTrip(p.t.roundTrip(string(p.addr)))
	return p.Pipeline.AppendEntries(req, resp)
}

// preVoteFailed reports whether the last pre-vote request to a voter failed.
func (t *transport) preVoteFailed(id string) bool {
	t.unansweredMu.Lock()
	defer t.unansweredMu.Unlock()
	return t.unanswered[id]
}
