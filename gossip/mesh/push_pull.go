package mesh

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// A mergeCounter wraps serf's memberlist delegate to count completed push/pulls.
type mergeCounter struct {
	memberlist.Delegate
	count *counters
}

// MergeRemoteState implements memberlist.Delegate. memberlist calls it after it has merged the
// peer's member list.
func (g mergeCounter) MergeRemoteState(state []byte, join bool) {
	g.Delegate.MergeRemoteState(state, join)
	g.count.inc(&g.count.Merges)
}

// MembersSynced reports whether this node has received a peer's member list, and
// [Mesh.Members] lists every live member that it has heard of.
func (m *Mesh) MembersSynced() bool {
	m.mu.Lock()
	s := m.serf
	m.mu.Unlock()
	if s == nil || m.count.stats().Merges == 0 {
		return false
	}
	live := s.Memberlist().Members() // their events reach the roster asynchronously
	m.mu.Lock()
	defer m.mu.Unlock()
	return !slices.ContainsFunc(live, func(n *memberlist.Node) bool {
		rec := m.roster.records[n.Name]
		return n.Name != m.self.name && (rec == nil || rec.member.Status == StatusUnknown)
	})
}

// requestJoin queues a push/pull (a full exchange of member lists) with the node at
// addr, which is "host:port" or "name/host:port".
func (m *Mesh) requestJoin(addr string) {
	select {
	case m.joins <- addr:
	default: // the queue is full; the roster will request the join again
		m.count.inc(&m.count.JoinsDropped)
	}
}

// joinIfFailed requests a push/pull with a member that answered a dial but refused the
// link because it is at its link limit. It does nothing if serf already reports the
// member as alive.
func (m *Mesh) joinIfFailed(a action) {
	m.mu.Lock()
	rec := m.roster.records[a.name]
	known := rec != nil && rec.member.Status == StatusAlive
	m.mu.Unlock()
	if !known {
		m.requestJoin(a.addr)
	}
}

// pushPullsNeeded returns how many push/pulls (exchanges of member lists) it takes to
// learn that the node at addr is alive. After a partition it takes two. In the first
// exchange, each node learns that the other side considers it dead, and issues a
// refutation. The second exchange delivers the refutations.
func (m *Mesh) pushPullsNeeded(addr string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if rec := m.roster.recordAt(addr[strings.IndexByte(addr, '/')+1:]); rec != nil && rec.member.Status == StatusFailed {
		return 2
	}
	return 1
}

// alreadyJoined reports whether a queued join of addr has become unnecessary, because
// serf already knows the member. Joins can be queued twice if the first one is slow.
func (m *Mesh) alreadyJoined(addr string) bool {
	name, _, named := strings.Cut(addr, "/")
	m.mu.Lock()
	defer m.mu.Unlock()
	rec := m.roster.records[name]
	return named && rec != nil && rec.link != nil && !m.roster.needsJoin(rec)
}

// rejoin tries the members saved by an earlier run in random order, until one join
// succeeds. It does not wait for links.
func (m *Mesh) rejoin(ctx context.Context, s *serf.Serf) {
	for _, i := range rand.Perm(len(m.savedMembers)) {
		f := m.savedMembers[i]
		if ctx.Err() != nil {
			return
		}
		if f.name == m.self.name {
			continue
		}
		if _, err := s.Memberlist().Join([]string{f.name + "/" + f.addr}); err == nil {
			return
		}
	}
}

// serfJoin joins addr through serf. serf serializes joins with a sync.Mutex that it
// holds across network I/O. Concurrent joins wait on m.joinMu instead of on that mutex;
// package iomutex explains why.
func (m *Mesh) serfJoin(s *serf.Serf, addr string) error {
	m.joinMu.Lock()
	defer m.joinMu.Unlock()
	_, err := s.Join([]string{addr}, true)
	return err
}

// joinLoop runs the queued push/pulls one at a time.
//
// Until the first push/pull succeeds, the loop joins through serf, because serf
// broadcasts a join intent that overrides any earlier leave of this node. Later joins
// use memberlist directly and involve only the two nodes.
func (m *Mesh) joinLoop(ctx context.Context, s *serf.Serf) {
	announced := false
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-m.joins:
			if m.alreadyJoined(addr) {
				continue
			}
			for range m.pushPullsNeeded(addr) {
				if ctx.Err() != nil {
					return
				}
				m.count.inc(&m.count.Joins)
				var err error
				if announced {
					_, err = s.Memberlist().Join([]string{addr})
				} else {
					err = m.serfJoin(s, addr)
					announced = err == nil
				}
				if err != nil {
					m.cfg.Logger.Debug("cannot exchange member lists with a peer", "addr", addr, "err", err)
					break
				}
			}
		}
	}
}

// SyncMembers starts an exchange of member lists with a random linked peer. It is for a
// caller that has evidence of a member that gossip has not reported. SyncMembers returns
// false if there is no suitable peer.
func (m *Mesh) SyncMembers() bool {
	var addrs []string
	m.mu.Lock()
	for name, l := range m.byName {
		if o := m.roster.records[name].member; !l.reverse && o.Status == StatusAlive && len(o.relays) == 0 {
			addrs = append(addrs, l.Peer.Addr)
		}
	}
	m.mu.Unlock()
	if len(addrs) == 0 {
		return false
	}
	m.requestJoin(addrs[rand.IntN(len(addrs))])
	return true
}
