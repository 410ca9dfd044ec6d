package replicas

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/participation"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A stateCell holds a knowledge.State. It is safe for concurrent use.
type stateCell struct{ v atomic.Uint32 }

func (c *stateCell) load() knowledge.State { return knowledge.State(c.v.Load()) }

// store sets the state, and reports whether that changed it.
func (c *stateCell) store(s knowledge.State) bool { return c.v.Swap(uint32(s)) != uint32(s) }

// A view is what a node knows as a whole.
type view struct {
	members  stateCell   // see Set.MemberList
	node     stateCell   // a copy of machine.State
	seeking  atomic.Bool // see Set.Seeking
	newcomer atomic.Bool // see Set.Newcomer

	// These fields belong to Set.Tick.
	seekingInRecord bool      // the node's directory record may say that it is seeking
	unverifiedSince time.Time // since when the member list has been synced, but not verified
	warned          bool      // about the wait that began then

	// mu serializes the steps of all state machines of package knowledge, and protects them. It is
	// acquired before Set.mu.
	mu      iomutex.Mutex
	machine knowledge.Node
	last    bool // participation.Status.LastReplica, as of the last call of reassess
}

// Status returns the status of the named keyspace's replica, or the zero value if there is none.
// It takes no lock.
func (s *Set) Status(name string) knowledge.Status { return s.replicas.Status(name) }

// MemberList returns the state of the member list, including the system keyspaces that say
// which keyspaces exist and who replicates them. Once it is synced, a node that is not listed
// as alive has failed or left. MemberList takes no lock.
func (s *Set) MemberList() knowledge.State { return s.view.members.load() }

// Reassess updates the status of the member list and of all replicas. It counts the members again
// only if they have changed, and not at all while everything is synced and verified.
func (s *Set) Reassess() {
	s.view.mu.Lock()
	defer s.view.mu.Unlock()
	s.reassess(time.Now())
}

// Tick calls Reassess, and then does the work that waits for a status. It must be called
// periodically.
func (s *Set) Tick(ctx context.Context) {
	s.Reassess()
	now := time.Now()
	for _, r := range s.All() {
		if r.Complete() {
			r.RemoteReads.Expire(now)
		}
	}
	s.updateSeeking(ctx)
	if err := s.provisional.retry(); err != nil {
		s.failDataDir(err)
	}
	s.confirmUnshared(ctx)
	s.settleClaims(ctx, nil)
	s.warnUnverified(now)
}

// reassess steps all state machines, and returns the node's status. The caller holds s.view.mu.
func (s *Set) reassess(now time.Time) participation.Status {
	v := &s.view
	linked := s.cfg.Links.Len() > 0
	sole := !linked && s.alone()
	v.last = s.Participant.Step().LastReplica
	unaccompanied := sole || v.last
	if v.machine.Step(now, linked || unaccompanied) {
		s.resetAll(v.machine.State())
	}
	// A synced node keeps assessing its replicas during a short isolation.
	assess := linked || unaccompanied || v.machine.State() == knowledge.Synced

	members := knowledge.Unreachable
	if assess {
		members = knowledge.Arriving
		if s.MemberList() == knowledge.Synced || unaccompanied || s.cfg.MembersApplied() {
			members = knowledge.Known
		}
	}
	systemSynced := true
	for _, name := range holdings.System() {
		systemSynced = s.advance(now, s.Get(name), members, sole).State == knowledge.Synced && systemSynced
	}
	// The member list needs both of its sources. The system keyspaces arrive over a link, and the
	// members' liveness over a separate connection, so either can be first.
	switch {
	case members != knowledge.Known, s.MemberList() == knowledge.Synced:
	case systemSynced:
		s.cfg.Placements.Recall()
		s.applyRegistry()
		v.members.store(knowledge.Synced)
		s.changes.notify()
	default:
		members = knowledge.Arriving
	}

	synced := members == knowledge.Known
	s.replicas.Range(func(name string, r *Replica) bool {
		if !holdings.IsSystem(name) && !r.Gone() {
			synced = s.advance(now, r, members, sole).State != knowledge.NotSynced && synced
		}
		return true
	})
	if synced {
		v.machine.CaughtUp()
		v.node.store(knowledge.Synced)
	}
	return s.Participant.Step()
}

// resetAll gives the node, the member list and every replica the same state.
func (s *Set) resetAll(state knowledge.State) {
	if s.view.node.store(state) && state == knowledge.CutOff {
		s.log.Warn("cut off from the cluster: this node serves its stored data, which may be stale, and is not ready")
	}
	for _, r := range s.All() {
		before := r.machine.Status()
		r.machine.Reset(state)
		s.publish(r, before)
	}
	if s.view.members.store(state) {
		s.changes.notify()
	}
}

// refresh steps the state machine of r between two calls of Reassess, for a caller that waits for
// its initial sync or its evidence.
func (s *Set) refresh(r *Replica) knowledge.Status {
	if r.Status().Evidence == knowledge.History {
		return r.Status()
	}
	s.view.mu.Lock()
	defer s.view.mu.Unlock()
	members := knowledge.Unreachable
	if s.MemberList() == knowledge.Synced {
		members = knowledge.Known
	}
	return s.advance(time.Now(), r, members, false)
}

// advance steps the state machine of r, and returns its status. The caller holds s.view.mu.
func (s *Set) advance(now time.Time, r *Replica, members knowledge.Members, sole bool) knowledge.Status {
	before := r.machine.Status()
	if before.Final() || r.Gone() {
		return before
	}
	p := r.Keyspace.JoinProgress()
	o := knowledge.Observation{
		Links: knowledge.Links{
			Count: len(p.Peers), Matched: p.Matched, CaughtUp: p.CaughtUp, Current: p.Current, Verified: p.Verified,
			Stalled: p.Stalled, Exhausted: p.Exhausted, Pooled: p.Pooled, HasSource: p.HasSource,
		},
		Members: members,
		Sole:    sole,
		Last:    s.view.last,
		Census:  func() knowledge.Census { return s.census(r, p.Peers) },
	}
	if system.IsMirror(r.ID.Name) && before.Copy != knowledge.Complete {
		o.Filled = (p.Matched || len(s.cfg.Directory.Holders(r.ID.Name)) == 0) && MirrorSynced(r.Keyspace, s.cfg.Directory.View())
	}
	r.machine.Step(now, o)
	return s.publish(r, before)
}

// publish makes a change of r's status visible to the node and to its peers, and returns the new
// status. The caller holds s.view.mu.
func (s *Set) publish(r *Replica, before knowledge.Status) knowledge.Status {
	status := r.machine.Status()
	if status == before {
		return status
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Gone() {
		return status
	}
	r.status.Store(&status)
	s.describeToPeers(s.cfg.Now(), r, before)
	if status.Copy == knowledge.Complete && before.Copy != knowledge.Complete {
		s.finishSync(r)
		s.log.Info("keyspace joined: the initial sync is complete", "keyspace", r.ID.Name)
	}
	if r.ID == newcomerMarker && status.Verified {
		s.setJoinMarker(newcomerMarker, false)
	}
	if r.ID.Name == holdings.Strong && status.Verified {
		s.view.newcomer.Store(false)
	}
	if r.ID.Name == holdings.Catalog && status.Verified {
		for _, r := range s.All() {
			r.mayClaim.Store(false)
		}
	}
	s.changes.notify()
	return status
}

// unflagged is the status that a keyspace reports to its peers when it has just been opened.
var unflagged = knowledge.Status{State: knowledge.Synced, Copy: knowledge.Complete, Verified: true}

// describeToPeers updates the flags from which the peers of r learn whether they can rely on it.
// It sets only those that have changed, because setting a flag again discards progress.
func (s *Set) describeToPeers(now time.Time, r *Replica, before knowledge.Status) {
	if system.IsMirror(r.ID.Name) {
		return
	}
	status := r.Status()
	r.Keyspace.SetJoining(now, status.Copy != knowledge.Complete)
	if stale := status.State != knowledge.Synced; stale != (before.State != knowledge.Synced) {
		r.Keyspace.SetStale(now, stale)
	}
	if holdings.IsSystem(r.ID.Name) && status.Verified != before.Verified {
		r.Keyspace.SetUnverified(now, !status.Verified)
	}
}

// alone reports whether this node is its cluster's only member: it knows no other member, and
// has no seed that it has yet to ask.
func (s *Set) alone() bool {
	names, complete := s.cfg.Directory.Registered(holdings.Members)
	return len(names) == 1 && complete
}
