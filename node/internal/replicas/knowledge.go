package replicas

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// maxIsolation is how long a synced node that has lost all its links stays synced.
	maxIsolation = 30 * time.Second
	// mergeGrace is how long a replica whose peers are all stale too, as after a power cut,
	// waits for a link to another replica, which may be current.
	mergeGrace = 2 * time.Second
	// recountInterval is how often a replica without reachable peers counts them again.
	recountInterval = time.Second
	// firstLinkTimeout is how long after the node's start AwaitKnown waits for a link.
	firstLinkTimeout = time.Second
)

// A stateCell holds a knowledge.State. It is safe for concurrent use.
type stateCell struct{ v atomic.Uint32 }

func (c *stateCell) load() knowledge.State { return knowledge.State(c.v.Load()) }

// store sets the state, and reports whether that changed it.
func (c *stateCell) store(s knowledge.State) bool { return c.v.Swap(uint32(s)) != uint32(s) }

// A view is what a node knows as a whole.
type view struct {
	members stateCell // see Set.MemberList
	// node becomes synced once the member list is synced and no replica is still syncing. It
	// stays synced when a replica is opened later, because another node serves the reads of
	// that keyspace until its data has arrived.
	node stateCell

	// mu serializes the changes of all states, and protects the fields below. It is acquired
	// before Set.mu.
	mu            sync.Mutex
	isolatedSince time.Time // since when the node has had peers, but no link; otherwise zero
}

// MemberList returns the state of the member list, including the system keyspaces that say
// which keyspaces exist and who replicates them. Once it is synced, a node that is not listed
// as alive has failed or left. MemberList takes no lock.
func (s *Set) MemberList() knowledge.State { return s.view.members.load() }

// alone reports whether this node is its cluster's only member: it knows no other member, and
// has no seed that it has yet to ask.
func (s *Set) alone() bool {
	names, complete := s.cfg.Directory.Registered(holdings.Members)
	return len(names) == 1 && (complete || s.cfg.Seeds.None())
}

// Reassess updates the states of the member list and of all replicas. It must be called
// periodically. While everything is synced, its cost does not depend on the cluster's size.
func (s *Set) Reassess() {
	s.view.mu.Lock()
	defer s.view.mu.Unlock()
	s.reassess(time.Now())
}

// reassess implements Reassess. The caller holds s.view.mu.
func (s *Set) reassess(now time.Time) {
	v := &s.view
	linked := s.cfg.Links.Len() > 0
	alone := !linked && s.alone()
	if linked || alone {
		v.isolatedSince = time.Time{}
	} else if v.isolatedSince.IsZero() {
		v.isolatedSince = now
	}
	switch state, isolated := v.node.load(), now.Sub(v.isolatedSince); {
	case linked || alone:
		if state == knowledge.CutOff {
			s.setAll(knowledge.NotSynced)
		}
	case state == knowledge.CutOff:
		s.setAll(knowledge.CutOff) // for replicas that were opened since
		return
	case state == knowledge.Synced && isolated > maxIsolation, state == knowledge.NotSynced && isolated > aloneAfter:
		s.log.Warn("cut off from the cluster: this node serves its stored data, which may be stale, and is not ready")
		s.setAll(knowledge.CutOff)
		return
	case state == knowledge.NotSynced:
		return
	}

	if s.MemberList() != knowledge.Synced {
		s.assessMemberList(now, alone)
	}
	synced := s.MemberList() == knowledge.Synced
	membersKnown := synced
	s.replicas.Range(func(name string, r *Replica) bool {
		if r.State() != knowledge.Synced && !r.Gone() && !holdings.IsSystem(name) {
			s.setState(r, s.assess(r, now, membersKnown))
			synced = synced && r.State() != knowledge.NotSynced
		}
		return true
	})
	if synced {
		v.node.store(knowledge.Synced)
	}
}

// setAll gives the node, the member list and every replica the same state.
func (s *Set) setAll(state knowledge.State) {
	s.view.node.store(state)
	for _, r := range s.All() {
		r.exhaustedAt, r.recountAt = time.Time{}, time.Time{}
		s.setState(r, state)
	}
	if s.view.members.store(state) {
		s.changes.notify()
	}
}

// setState changes the state of r, and tells its peers whether they can rely on it.
func (s *Set) setState(r *Replica, state knowledge.State) {
	before := r.State()
	if !r.state.store(state) {
		return
	}
	if (before == knowledge.Synced || state == knowledge.Synced) && !system.IsMirror(r.ID.Name) {
		r.Keyspace.SetStale(s.cfg.Now(), state != knowledge.Synced)
	}
	s.changes.notify()
}

// assessMemberList marks the member list as synced if it is.
func (s *Set) assessMemberList(now time.Time, alone bool) {
	known := alone || s.cfg.MembersApplied() && s.listsLinkedPeers(now)
	synced := known
	for _, name := range holdings.System() {
		r := s.Get(name)
		if r.State() != knowledge.Synced {
			s.setState(r, s.assess(r, now, known))
		}
		synced = synced && r.State() == knowledge.Synced
	}
	if !synced {
		return
	}
	s.cfg.Strong.RefreshAll()
	s.applyRegistry()
	s.view.members.store(knowledge.Synced)
	s.changes.notify()
}

// listsLinkedPeers reports whether every linked peer is in the member list. If one is not, the
// list may have come from a node that has just started too. Only a starting node checks this,
// because a seed may get new links all the time.
func (s *Set) listsLinkedPeers(now time.Time) bool {
	if now.Sub(s.cfg.Started) > aloneAfter {
		return true
	}
	return !slices.ContainsFunc(s.cfg.Links.All(), func(p *peers.Peer) bool {
		listed := s.cfg.Directory.View().Member(p.Name()).Belongs()
		return !listed
	})
}

// assess returns the state of a replica that was not synced so far. The argument membersKnown
// is true if the node can tell which members are alive.
func (s *Set) assess(r *Replica, now time.Time, membersKnown bool) knowledge.State {
	initial := s.advanceSync(r)
	p := r.Keyspace.JoinProgress()
	switch {
	case system.IsMirror(r.ID.Name):
		return mirrorState(initial == SyncComplete && r.Keyspace.Synced(), len(p.Peers) > 0 && !r.Keyspace.Synced())
	case initial == SyncRunning:
		return knowledge.NotSynced
	case initial != SyncComplete:
		return knowledge.CutOff
	case p.Current:
		return knowledge.Synced
	case !p.Exhausted || !membersKnown && len(p.Peers) == 0:
		return knowledge.NotSynced
	case len(p.Peers) == 0 && now.Before(r.recountAt):
		return knowledge.CutOff
	}
	if r.exhaustedAt.IsZero() {
		r.exhaustedAt = now
	}
	if !membersKnown { // let the grace periods of all replicas overlap
		return knowledge.NotSynced
	}
	unreached := func(seed client.SeedStatus) bool { return !seed.Reached }
	seedPending := holdings.IsSystem(r.ID.Name) && slices.ContainsFunc(s.cfg.Seeds.Statuses(), unreached)
	state := exhaustedState(s.countReplicas(r, p.Peers), seedPending, now.Sub(r.exhaustedAt))
	if state == knowledge.CutOff {
		r.recountAt = now.Add(recountInterval)
	}
	return state
}

// mirrorState returns the state of a mirror. A mirror never waits for peers that it lacks,
// because the servers answer its reads meanwhile.
func mirrorState(complete, receiving bool) knowledge.State {
	switch {
	case receiving:
		return knowledge.NotSynced
	case complete:
		return knowledge.Synced
	}
	return knowledge.CutOff
}

// exhaustedState returns the state of a complete replica that has found no current peer for
// the duration d, and has the data of all its linked peers. The argument seedPending is true
// if a seed, which may be an unknown replica, has not answered.
func exhaustedState(others replicaCount, seedPending bool, d time.Duration) knowledge.State {
	absent := len(others.unlinked)+len(others.failed) > 0
	switch {
	case others.linked > 0 && (absent || seedPending) && d < mergeGrace:
		return knowledge.NotSynced
	case others.linked > 0 || !absent: // together, the reachable replicas are all that the cluster has
		return knowledge.Synced
	case len(others.unlinked) > 0 && d < aloneAfter:
		return knowledge.NotSynced
	}
	return knowledge.CutOff
}

// AwaitKnown waits while r is not yet synced, but only right after the node's start: for
// firstLinkTimeout if the node has no link, and otherwise for aloneAfter. It returns before the
// deadline of ctx, so that the caller can still answer from the stored data.
func (s *Set) AwaitKnown(ctx context.Context, r *Replica) {
	ctx, cancel := wait.WithMargin(ctx)
	defer cancel()
	for ctx.Err() == nil {
		changed := s.Changed()
		limit := firstLinkTimeout
		if s.cfg.Links.Len() > 0 {
			limit = aloneAfter
		}
		left := limit - time.Since(s.cfg.Started)
		if r.State() != knowledge.NotSynced || r.Gone() || left <= 0 {
			return
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-ctx.Done():
		case <-s.cfg.Lifecycle.Stopping:
			return
		}
	}
}
