package paths

import "time"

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

// stalls describes the recent stalled connections to one process.
type stalls struct {
	unproven    bool // no link has lasted stallRecovery since the last stall
	count       int  // length of the current series
	first, last time.Time
}

// NoteStall records that a connection to the process inc was established and then hung. A stall
// that has another explanation, such as an overload, ends the series instead.
func (p *Peer) NoteStall(now time.Time, inc uint64, explained bool) {
	s := &p.process.stalls
	switch {
	case inc != p.process.inc:
	case explained:
		*s = stalls{unproven: s.unproven}
	case now.Sub(s.last) > stallGap:
		*s = stalls{true, 1, now, now}
	default:
		*s = stalls{true, s.count + 1, s.first, now}
	}
}

// Stalled reports whether a connection to the peer hung, and no link has proven the path since.
func (p *Peer) Stalled() bool { return p.process.stalls.unproven }

// BlackHole reports whether connections to the peer keep hanging, and no link has proven the path since.
func (p *Peer) BlackHole(now time.Time) bool { return p.Stalled() && p.process.stalls.persistent(now) }

func (s *stalls) expire(now time.Time, link LinkFacts) {
	s.unproven = s.unproven && link.Age < stallRecovery
	if now.Sub(s.last) > stallGap {
		*s = stalls{unproven: s.unproven}
	}
}

// persistent reports whether connections keep stalling.
func (s *stalls) persistent(now time.Time) bool {
	return s.count >= stallCount && s.last.Sub(s.first) >= stallSpan && now.Sub(s.last) <= stallGap
}
