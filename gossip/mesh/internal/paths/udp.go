package paths

import "time"

const (
	// These thresholds tell blocked UDP from mere packet loss. UDP to a peer counts as
	// blocked once the peer has answered udpMissThreshold pings in a row only over TCP. In a
	// large cluster each member is pinged rarely, so udpMissThresholdAny such pings in a row,
	// to any members, also count.
	udpMissThreshold    = 2
	udpMissThresholdAny = 4
	// maxAckDelay is the longest time that a busy peer is expected to take to ack a ping.
	maxAckDelay = 30 * time.Second
)

// UDP detects blocked UDP from how peers answer SWIM's pings, which try UDP first and then TCP.
type UDP struct {
	consecutive int // pings in a row that were answered only over TCP, across all peers
}

// udpMisses counts one peer's consecutive pings that got no UDP ack, although the peer
// answered over TCP or was active on its link.
type udpMisses struct {
	count int
	last  time.Time // time of the last counted miss
}

// Acked records a ping that p acked over UDP.
func (u *UDP) Acked(p *Peer) { p.udp, u.consecutive = udpMisses{}, 0 }

// AckedOverTCP records a ping that p acked only over TCP.
func (u *UDP) AckedOverTCP(p *Peer, now time.Time) {
	u.consecutive++
	p.udp = udpMisses{p.udp.count + 1, now}
}

// MissedWhileLinked records a ping that got no UDP ack in time, although p is active on its
// link. If a datagram has arrived since the previous miss, the peer was merely slow, and the
// count starts over.
func (u *UDP) MissedWhileLinked(p *Peer, now time.Time) {
	if p.Heard.After(p.udp.last) {
		p.udp = udpMisses{1, now}
	} else if now.Sub(p.udp.last) >= maxAckDelay {
		p.udp = udpMisses{p.udp.count + 1, now}
	}
}

// blocked reports whether UDP between this node and p appears to be blocked in either direction.
func (u UDP) blocked(p *Peer) bool {
	return p.udp.count >= udpMissThreshold || p.udp.count > 0 && u.consecutive >= udpMissThresholdAny
}
