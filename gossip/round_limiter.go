package gossip

import "time"

// A Pace limits the concurrency and the send rate of anti-entropy rounds. A node shares
// one Pace among all its keyspaces, and a shared Pace must be safe for concurrent use.
// A Replicator that is not given a Pace creates its own.
type Pace interface {
	// Begin acquires a slot for one round and reports whether a slot was free. The
	// argument outbound is true if this node starts the round, and false if a peer
	// does. End releases the slot.
	Begin(outbound bool) bool
	End(outbound bool)
	// Ready reports whether rate-limited rounds may send at time nowNs, in Unix
	// nanoseconds. Spend charges the bytes that they sent.
	Ready(nowNs int64) bool
	Spend(bytes int)
}

// SetStalled records whether the link to peer is likely to hang, as in an MTU black hole. A
// round on such a link holds its slot until the link times out, and the next link starts
// another round. These rounds therefore take their slots from Config.StalledPace, so that they
// cannot starve the rounds with other peers. The peer is also the last choice as a bootstrap
// source.
func (r *Replicator) SetStalled(peer PeerID, stalled bool) {
	if l := r.links[peer]; l != nil {
		l.stalled = stalled
	}
}

// slotsFor returns the Pace that provides the slot for a new round on l.
func (r *Replicator) slotsFor(l *link) Pace {
	if l.stalled {
		return r.cfg.StalledPace
	}
	return r.cfg.Pace
}

// A SessionPace implements [Pace] with two slot counters and a token bucket. It is not
// safe for concurrent use.
type SessionPace struct {
	rate              float64 // bytes per second
	inbound, outbound int     // free slots
	tokens            float64 // bytes that may be sent now; negative after a large message
	at                int64   // time of the last refill
}

// NewSessionPace returns a SessionPace that enforces l.InboundSessions,
// l.OutboundSessions and l.SessionBytes.
func NewSessionPace(l Limits) *SessionPace {
	l = l.withDefaults()
	rate := float64(l.SessionBytes)
	return &SessionPace{rate: rate, inbound: l.InboundSessions, outbound: l.OutboundSessions, tokens: rate / 4}
}

func (p *SessionPace) slots(outbound bool) *int {
	if outbound {
		return &p.outbound
	}
	return &p.inbound
}

// Begin implements Pace.
func (p *SessionPace) Begin(outbound bool) bool {
	free := p.slots(outbound)
	if *free == 0 {
		return false
	}
	*free--
	return true
}

// End implements Pace.
func (p *SessionPace) End(outbound bool) { *p.slots(outbound)++ }

// Ready implements Pace. The bucket holds at most a quarter of a second's worth of
// bytes.
func (p *SessionPace) Ready(nowNs int64) bool {
	if p.at != 0 && nowNs > p.at {
		p.tokens = min(p.tokens+p.rate*float64(nowNs-p.at)/float64(time.Second), p.rate/4)
	}
	// Each keyspace reads the clock separately, so nowNs can be slightly older than
	// p.at; ignore that. If it is older by more than a second, the system clock was set
	// back. Move p.at back too, or the bucket would not refill for keyspaces that use
	// the new time.
	if nowNs > p.at || p.at-nowNs > int64(time.Second) {
		p.at = nowNs
	}
	return p.tokens > 0
}

// Spend implements Pace.
func (p *SessionPace) Spend(bytes int) { p.tokens -= float64(bytes) }
