package group

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// progress tracks the leader's view of each follower, based on the responses to
// appends. It only holds state for the latest term in which an append was sent.
type progress struct {
	mu        sync.Mutex // protects the fields below
	term      uint64
	followers map[raft.ServerID]follower
	down      map[raft.ServerID]chan struct{} // unreachable followers; each channel is closed when the follower responds again

	sent         atomic.Uint64 // number of appends sent, excluding heartbeats
	beats        atomic.Uint64 // number of heartbeats sent as separate RPCs
	changed      chan struct{} // capacity 1; signaled when a follower advances, or becomes unreachable or reachable
	commitWanted chan struct{} // capacity 1; signaled when a follower waits for a commit index that it has not received yet
}

// A follower is the leader's view of a peer to which it has sent an append in the
// current term.
type follower struct {
	addr   raft.ServerAddress
	match  uint64 // the follower's log matches the leader's up to this index
	commit uint64 // commit index that the follower knows; commit <= match
	wanted uint64 // commit index that a read on the follower is waiting for
	losses uint64 // number of times that the follower may have restarted and forgotten its commit index
}

// resetCommit forgets the follower's commit index. The follower may have restarted, and
// a replica does not know the commit index after a restart.
func (f *follower) resetCommit() {
	f.commit, f.wanted = 0, 0
	f.losses++
}

func newProgress() *progress {
	return &progress{followers: make(map[raft.ServerID]follower), down: make(map[raft.ServerID]chan struct{}), changed: make(chan struct{}, 1), commitWanted: make(chan struct{}, 1)}
}

// lookupLocked returns the follower with the given ID, and whether term is the current
// term. A newer term resets all state. The caller must hold mu.
func (p *progress) lookupLocked(term uint64, id raft.ServerID) (follower, bool) {
	if term > p.term {
		p.term = term
		clear(p.followers)
		for id := range p.down {
			p.markReachableLocked(id)
		}
	}
	return p.followers[id], term == p.term
}

// recordAppend records a follower's response to an append.
func (p *progress) recordAppend(id raft.ServerID, addr raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if !resp.Success || raftnet.IsHeartbeat(req) {
		return
	}
	end := req.PrevLogEntry
	if n := len(req.Entries); n > 0 {
		end = req.Entries[n-1].Index
	}
	p.recordMatch(id, addr, req.Term, end, req.LeaderCommitIndex)
}

// recordMatch records a follower's progress in the given term: its log equals the
// leader's up to the index match, and it has received the given commit index.
func (p *progress) recordMatch(id raft.ServerID, addr raft.ServerAddress, term, match, commit uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, ok := p.lookupLocked(term, id)
	if !ok {
		return
	}
	f.addr, f.match = addr, max(f.match, match)
	f.commit = max(f.commit, min(commit, f.match))
	p.followers[id] = f
	wait.Notify(p.changed)
}

// recordWait records that a read on a follower is waiting for the commit of index.
func (p *progress) recordWait(id raft.ServerID, term, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, ok := p.lookupLocked(term, id)
	if !ok || f.match == 0 || f.commit >= index || f.wanted >= index { // match == 0: the follower has never responded
		return
	}
	f.wanted = index
	p.followers[id] = f
	wait.Notify(p.commitWanted)
}

// resetCommit forgets the commit index of a follower that could not be reached or has
// restarted.
func (p *progress) resetCommit(id raft.ServerID, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f, ok := p.lookupLocked(term, id); ok {
		f.resetCommit()
		p.followers[id] = f
		wait.Notify(p.changed)
	}
}

// resetCommitAt is like resetCommit for the follower at addr.
func (p *progress) resetCommitAt(addr raft.ServerAddress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, f := range p.followers {
		if f.addr == addr {
			f.resetCommit()
			p.followers[id] = f
		}
	}
	wait.Notify(p.changed)
}

// markUnreachable records that a request to a follower failed. markReachable undoes it.
func (p *progress) markUnreachable(id raft.ServerID, term uint64) {
	p.resetCommit(id, term)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.down[id] == nil {
		p.down[id] = make(chan struct{})
	}
}

func (p *progress) markReachable(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.markReachableLocked(id)
}

// markReachableLocked wakes the appends that wait for a follower. The caller must hold
// mu.
func (p *progress) markReachableLocked(id raft.ServerID) {
	if c := p.down[id]; c != nil {
		close(c)
		delete(p.down, id)
		wait.Notify(p.changed)
	}
}

// unreachable returns a channel that is closed when the follower responds again, or nil
// if the last request to it succeeded.
func (p *progress) unreachable(id raft.ServerID) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.down[id]
}

// commitOf returns the commit index that a follower is known to have.
func (p *progress) commitOf(id raft.ServerID, term uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, _ := p.lookupLocked(term, id)
	return f.commit
}

// isRedundant reports whether req, which has no entries, carries nothing that the
// follower does not already know.
func (p *progress) isRedundant(id raft.ServerID, req *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, ok := p.lookupLocked(req.Term, id)
	return ok && req.PrevLogEntry <= f.match && req.LeaderCommitIndex <= f.commit
}

// followersIn returns a copy of all followers' state, or nil if term is not the current
// term.
func (p *progress) followersIn(term uint64) map[raft.ServerID]follower {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term != p.term {
		return nil
	}
	return maps.Clone(p.followers)
}
