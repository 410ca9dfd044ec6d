package mesh

import (
	"context"
	"fmt"
	"slices"
)

// A removal identifies a failed process that an operator removed with ForceLeave.
type removal struct {
	name string
	inc  uint64
}

func appendRemoval(b []byte, r removal) []byte { return appendProcess(b, r.name, r.inc) }

// parseRemoval decodes the payload of a frameRemoved, which must be longer than 8
// bytes.
func parseRemoval(b []byte) removal {
	name, inc := parseProcess(b)
	return removal{name, inc}
}

// ForceLeave removes a failed member. All nodes then report the member as left, stop
// dialing it, and reap it after ReapAfter. If the same process comes back, it becomes a
// member again. It is not an error to remove a member that has already left, or a
// reaped member that is still being redialed.
//
// ForceLeave returns ErrAlive if the name is this node's own, or if this node does not
// consider the member failed. It may also return ErrUnknownMember or ErrNotRunning. It
// does not wait for peers to receive the removal.
//
// The removal is gossiped through serf and also flooded over the links, because serf's
// queue may drop it.
func (m *Mesh) ForceLeave(_ context.Context, name string) error {
	if !m.swim.Running() {
		return ErrNotRunning
	}
	m.mu.Lock()
	r, err := m.roster.forceLeave(name)
	rec := m.roster.records[name]
	isolated := rec != nil && rec.member.reportsIsolation
	m.mu.Unlock()
	if err != nil {
		return fmt.Errorf("remove node %s: %w", name, err)
	}
	if r != (removal{}) { // a zero removal means that the member is already gone
		m.poke()
		m.floodRemoval(r, "")
		if !isolated { // serf would mark the live member as leaving, and take its next crash for a leave
			m.swim.Remove(name)
		}
	}
	return nil
}

// handleRemoval applies a member removal received from the named peer. If the removal
// is new, handleRemoval also forwards it.
func (m *Mesh) handleRemoval(r removal, from string) {
	m.mu.Lock()
	isNew := m.roster.applyRemoval(r)
	m.mu.Unlock()
	if isNew {
		m.cfg.Logger.Debug("member removed by an operator", "peer", r.name, "from", from)
		m.poke()
		m.floodRemoval(r, from)
	}
}

// floodRemoval sends the removal r to all linked peers, apart from the removed member
// and the peer named by the argument except.
func (m *Mesh) floodRemoval(r removal, except string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, l := range m.byName {
		if name != except && name != r.name {
			if !l.enqueue(frameRemoved, appendRemoval(nil, r)) { // dropping it is tolerable: serf also gossips the removal
				m.count.inc(&m.count.RemovalsLost)
			}
		}
	}
}

// forceLeave marks the named member as removed, if that is allowed. It returns the
// removal to send to peers, or the zero value if there is nothing to send.
func (r *roster) forceLeave(name string) (removal, error) {
	if name == r.self.name {
		return removal{}, fmt.Errorf("%w: a node cannot force-remove itself; use leave instead", ErrAlive)
	}
	rec := r.records[name]
	if rec == nil || rec.member.Status == StatusUnknown || rec.member.Status == StatusReaped {
		if n := len(r.former); n > 0 {
			r.former = slices.DeleteFunc(r.former, func(f formerMember) bool { return f.name == name })
			if len(r.former) < n {
				return removal{}, nil // the member was already reaped, and from now on is no longer dialed either
			}
		}
		return removal{}, ErrUnknownMember
	}
	switch v := r.view(rec); v.Status {
	case StatusLeft:
		return removal{}, nil
	case StatusFailed:
		rec.removedInc = v.Inc
		rec.forceRemoved = true
		r.queueEvent(rec)
		return removal{name: name, inc: v.Inc}, nil
	default:
		return removal{}, fmt.Errorf("%w: its status is %s at %s, and only a failed node can be removed", ErrAlive, v.Status, v.Addr)
	}
}

// applyRemoval records a peer's report that an operator removed a member, and reports
// whether the report was new. The removal takes effect only once the member
// counts as failed, so a peer cannot remove a member that this node knows to be alive.
func (r *roster) applyRemoval(rm removal) bool {
	rec := r.records[rm.name]
	if rec == nil || rec.forceRemoved && rec.removedInc >= rm.inc || rm.inc < rec.member.Inc {
		return false
	}
	rec.removedInc, rec.forceRemoved = rm.inc, true
	r.queueEvent(rec)
	return true
}
