package paths

import "time"

const (
	// GracePeriod is how old a link must be before a failed dial-back impairs its path. A
	// node behind NAT needs that long to publish its relays.
	GracePeriod = 5 * time.Second
	// heardTTL is how long Quality reports the last datagram.
	heardTTL = 10 * time.Minute
)

// Quality describes the path between this node and a peer.
type Quality struct {
	// RTT is the round-trip time of the link, or 0 if there is no measurement.
	RTT time.Duration
	// Heard is when the last datagram arrived from the peer's address. It is zero if none
	// has arrived for ten minutes.
	Heard time.Time

	// Unreliable means that the peer is wanted and SWIM reports it as alive, but this node has
	// no working link to it: dials fail, or connections hang.
	Unreliable bool
	// Stalling means that connections repeatedly open and then hang. The usual cause is an
	// MTU black hole.
	Stalling bool
	// NoDialOut means that this node could not dial the linked peer at its advertised address,
	// and NoDialIn the reverse. Neither is set for a node behind NAT that has relays.
	NoDialOut, NoDialIn bool
	// NoUDP means that the peer answers over TCP but not UDP. The usual causes are a
	// firewall, or acks that go to a wrong advertised address.
	NoUDP bool
}

// Impaired reports whether the path has any fault.
func (q Quality) Impaired() bool { return q != Quality{RTT: q.RTT, Heard: q.Heard} }

// Quality returns the quality of the path to the peer.
func (p *Peer) Quality(now time.Time, f Facts, udp UDP) Quality {
	settled := f.Link.Age >= GracePeriod
	expectsMiss := f.Partial || f.BehindNAT
	q := Quality{
		RTT:        f.Link.RTT,
		Unreliable: f.Alive && f.Wanted && (f.Unlinked || p.Stalled()),
		Stalling:   f.Alive && p.process.stalls.persistent(now),
		NoDialOut:  settled && p.process.dialOut == Missed && !expectsMiss,
		NoDialIn:   settled && p.DialIn == Missed && !f.SelfRelayed,
		NoUDP:      f.Live && udp.blocked(p),
	}
	if now.Sub(p.Heard) <= heardTTL {
		q.Heard = p.Heard
	}
	return q
}
