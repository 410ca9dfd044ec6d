package mesh

import (
	"maps"
	"slices"
	"time"
)

// An MTU black hole is a path that silently drops large packets. SWIM's pings and the
// TCP handshake are small, so the peer stays alive and new connections open, but each
// connection hangs at its first large write. The mesh suspects a black hole when
// several connections in a row to a live peer stall.
const (
	stallCount = 3 // stalls in a row that indicate a black hole
	// stallSpan is the minimum time from the first stall to the last. It rules out a
	// frozen peer, which SWIM would have declared failed by then.
	stallSpan = 8 * time.Second
	stallGap  = 20 * time.Second // the series of stalls ends after this long without a stall
	// stallRecovery is how long a link must last before this node relies on a peer that
	// has stalled. A successful handshake proves nothing, because its packets are small.
	stallRecovery = 10 * time.Second
)

// A stallSeries describes the recent stalled connections to one peer.
type stallSeries struct {
	count       int
	first, last time.Time
}

// stalls holds each peer's current series of stalled connections, by peer name. Mesh.mu
// protects it.
type stalls map[string]stallSeries

// note records a stall.
func (s stalls) note(now time.Time, peer string) {
	maps.DeleteFunc(s, func(_ string, series stallSeries) bool { return now.Sub(series.last) > stallGap })
	series, ok := s[peer]
	if !ok {
		series.first = now
	}
	series.count++
	series.last = now
	s[peer] = series
}

// persistent returns the sorted names of the peers whose connections keep stalling.
func (s stalls) persistent(now time.Time) (peers []string) {
	for peer, series := range s {
		if series.count >= stallCount && series.last.Sub(series.first) >= stallSpan && now.Sub(series.last) <= stallGap {
			peers = append(peers, peer)
		}
	}
	slices.Sort(peers)
	return peers
}

// noteStall records that a connection to peer was established and then hung. The stall
// counts only if the peer answers SWIM's pings and this node is not overloaded.
func (m *Mesh) noteStall(peer string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if rec := m.roster.records[peer]; rec != nil && rec.member.Status == StatusAlive && !m.roster.suspendsProbes(now) {
		m.stalls.note(now, peer)
		rec.stalled, m.roster.active.stale = true, true
	} else {
		delete(m.stalls, peer)
	}
}

// Stalling returns the sorted names of the live peers whose connections repeatedly open
// and then hang. The usual cause is an MTU black hole, a network path that silently
// drops large packets.
func (m *Mesh) Stalling() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(m.stalls.persistent(time.Now()), func(peer string) bool {
		rec := m.roster.records[peer]
		return rec == nil || rec.member.Status != StatusAlive
	})
}

// AfterStall reports whether an earlier connection to the peer hung, and this link is too
// new to show that the path works again.
func (l *Link) AfterStall() bool { return l.afterStall.Load() }

// stalled reports whether the peer has stopped answering the link's pings, which
// happens if data is stuck in either direction.
func (l *Link) stalled() bool {
	return time.Since(l.created)-time.Duration(l.lastPong.Load()) > l.timing.linkQuiet()
}
