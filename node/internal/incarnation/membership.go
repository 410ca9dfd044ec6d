package incarnation

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// staleEventTimeout is how long a membership event may contradict a later incarnation of
// the same member before it is accepted. A stale event is followed by a current one much
// sooner than that.
const staleEventTimeout = 10 * time.Second

// A deferredEvent is a member's latest event, which has not been applied because it
// seemed stale.
type deferredEvent struct {
	member *peers.Member
	due    time.Time // when the event is accepted regardless
}

// WatchMembers marks the incarnations of other nodes as alive, failed or closed as
// the member view changes. It calls failing before it applies a failure, and passes each event to
// applied afterwards. Neither may block.
// It runs until ctx is done.
func (m *Manager) WatchMembers(ctx context.Context, failing func(), applied func(peers.Event)) {
	// Incarnations are ordered by their start time. If a member restarts with its clock
	// set back, its new incarnation is lower than the previous one, and its membership
	// event looks stale. Keep such events here, and retry them once the previous
	// incarnation has been closed. Normally the member closes that incarnation itself.
	// It cannot if it has lost its disk, so the events also have a timeout.
	deferred := make(map[string]deferredEvent)
	apply := func(member *peers.Member) {
		ev, repeated := deferred[member.Name]
		delete(deferred, member.Name)
		repeated = repeated && ev.member.Inc == member.Inc
		if !repeated {
			ev.due = time.Now().Add(staleEventTimeout)
		}
		later, stale := m.laterIncarnation(member, repeated)
		switch {
		case !stale || !time.Now().Before(ev.due):
			m.observe(member)
		case member.Status != mesh.StatusReaped:
			deferred[member.Name] = deferredEvent{member, ev.due}
			if repeated && member.Failed() { // unlike closing it, the next event can undo this
				m.setState(m.cfg.Now(), later, keyspace.Owner{Name: member.Name, State: crdt.OwnerFailed})
			}
		}
	}
	var tick <-chan time.Time // nil while no event is deferred
	var seen *peers.View
	for {
		view := m.cfg.Directory.View()
		for ev := range view.ChangesSince(seen) {
			if member, changed := ev.Verdict(); changed {
				if member.Failed() && !member.Self {
					failing()
				}
				apply(member)
			}
			if ev.New != nil {
				m.noteRestart(ev.New)
				m.noteRenewal(ev.New)
			}
			applied(ev)
		}
		seen = view
		if tick == nil && len(deferred) > 0 {
			tick = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return
		case <-view.Outdated():
			continue
		case <-m.recheck:
		case <-tick:
			tick = nil
		}
		for _, ev := range slices.Collect(maps.Values(deferred)) {
			apply(ev.member)
		}
	}
}

// laterIncarnation reports whether the event of a member seems stale, because that member is alive under
// a later incarnation (writer ID). An event that has been deferred before stays stale until that one is closed.
func (m *Manager) laterIncarnation(member *peers.Member, deferred bool) (later crdt.Inc, stale bool) {
	if member.Self || member.Inc == 0 || member.Alive() && m.cfg.Owners.Get(member.Inc).State == crdt.OwnerClosed {
		return 0, false
	}
	for _, other := range m.cfg.Owners.Named(member.Name) {
		state := m.cfg.Owners.Get(other).State
		if other > member.Inc && (state == crdt.OwnerAlive || deferred && state == crdt.OwnerFailed) {
			return other, true
		}
	}
	return 0, false
}

// observe applies a membership event.
func (m *Manager) observe(member *peers.Member) {
	inc, name := member.Inc, member.Name
	if member.Self {
		return // this node's own state does not depend on what other nodes report
	}
	m.cfg.MemberSync.observing.Store(true)
	defer m.cfg.MemberSync.observing.Store(false)
	now := m.cfg.Now()
	if inc == 0 {
		m.observeUnidentified(now, member)
		return
	}
	if member.Alive() && m.cfg.Owners.Get(inc).State == crdt.OwnerClosed {
		return // SWIM has yet to report the next incarnation, which must not be closed
	}
	for _, other := range m.cfg.Owners.Named(name) {
		if other != inc {
			// A node has only one incarnation at a time, so mark its other incarnation
			// as ended. Usually that is the older one. It can be the later-dated one if
			// the node restarted with its clock set back.
			m.Close(now, other, name)
		}
	}
	isNew := !m.cfg.Owners.Has(inc)
	switch member.Status {
	case mesh.StatusLeft, mesh.StatusReaped:
		m.log.Info("member gone: it left the cluster or was removed from the member list", "peer", name, "status", member.Status)
		m.Close(now, inc, name)
	case mesh.StatusFailed:
		m.log.Info("member failed", "peer", name)
		m.setState(now, inc, keyspace.Owner{Name: name, State: crdt.OwnerFailed})
	default:
		m.setState(now, inc, keyspace.Owner{Name: name, State: crdt.OwnerAlive})
	}
	if isNew || !member.Alive() { // an announced renewal is complete, or its process has stopped
		m.notifyReplicas(now, m.cfg.Owners.Withdraw(name)...)
	}
}

// observeUnidentified applies the event of a member without an incarnation. A member that runs only
// Serf has never written. But one that is refused for its clock may have ephemeral keys from an earlier
// run, whose failure SWIM never reports if the restart was quick.
func (m *Manager) observeUnidentified(now time.Time, member *peers.Member) {
	for _, earlier := range m.cfg.Owners.Named(member.Name) {
		switch {
		case member.Alive(), m.cfg.Owners.Get(earlier).State == crdt.OwnerClosed:
		case earlier.BirthMs() > now.Add(mesh.MaxClockAhead).UnixMilli(): // it may be the current run, if this node's clock is behind
		case member.Failed():
			m.setState(now, earlier, keyspace.Owner{Name: member.Name, State: crdt.OwnerFailed})
		default:
			m.Close(now, earlier, member.Name)
		}
	}
}

// setState records the state of inc, and notifies the replicas if it has changed.
func (m *Manager) setState(now time.Time, inc crdt.Inc, o keyspace.Owner) {
	if m.cfg.Owners.Set(inc, o) {
		m.notifyReplicas(now, inc)
	}
}

func (m *Manager) notifyReplicas(now time.Time, changed ...crdt.Inc) {
	for _, inc := range changed {
		for _, ks := range m.cfg.Replicas.Keyspaces() {
			ks.OwnerChanged(now, inc)
		}
	}
}

// noteRestart closes the incarnation that another member has closed at its start. Closing changes only
// the clocks of the replicas, and no op carries it. SWIM reports the restart at different times to
// different nodes, and meanwhile their clocks would differ and start anti-entropy rounds.
func (m *Manager) noteRestart(member *peers.Member) {
	r := member.Record
	if r == nil || r.Previous == 0 || member.Self || m.cfg.Owners.Get(r.Previous).State == crdt.OwnerClosed {
		return
	}
	m.Close(m.cfg.Now(), r.Previous, member.Name)
	wait.Notify(m.recheck)
}

// noteRenewal applies the announcement of a renewal, if a member's record has one. The new
// incarnation then counts as alive even after the old one is closed, because anti-entropy can
// report that before SWIM reports the new one.
func (m *Manager) noteRenewal(member *peers.Member) {
	if r := member.Record; r != nil && r.Next != 0 {
		m.cfg.Owners.Announce(r.Incarnation(), r.Next)
		m.notifyReplicas(m.cfg.Now(), r.Next)
	}
}

// Close records in every replica that inc, an incarnation of the named node, will never
// write again.
func (m *Manager) Close(now time.Time, inc crdt.Inc, name string) {
	m.cfg.Owners.Set(inc, keyspace.Owner{Name: name, State: crdt.OwnerClosed})
	for _, ks := range m.cfg.Replicas.Keyspaces() {
		ks.CloseInc(now, inc)
	}
}

// CloseNode marks every known incarnation (writer ID) of the named node as permanently
// ended. That includes incarnations that appear only in the member directory, because
// they ended before this process started.
func (m *Manager) CloseNode(name string) {
	now := m.cfg.Now()
	for _, inc := range slices.Concat(m.cfg.Owners.Named(name), m.cfg.Directory.View().Member(name).Incarnations()) {
		if m.cfg.Owners.Get(inc).State != crdt.OwnerClosed {
			m.Close(now, inc, name)
		}
	}
}

// ClosedPending returns a channel that receives a value when PropagateClosed should be called.
func (m *Manager) ClosedPending() <-chan struct{} { return m.cfg.Notices.closed }

// PropagateClosed closes the incarnations that [Notices.NoteClosed] has queued in all replicas.
func (m *Manager) PropagateClosed() {
	incs := m.cfg.Notices.takeClosed()
	now := m.cfg.Now()
	for _, inc := range incs {
		m.Close(now, inc, m.cfg.Owners.Name(inc))
	}
	wait.Notify(m.recheck)
}
