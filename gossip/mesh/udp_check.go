package mesh

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// These thresholds tell blocked UDP from mere packet loss. UDP to a member counts
	// as blocked once the member has answered udpMissThreshold pings in a row only over
	// TCP. In a large cluster each member is pinged rarely, so udpMissThresholdAny such
	// pings in a row, to any members, also count.
	udpMissThreshold    = 2
	udpMissThresholdAny = 4
	maxPingEntries      = 1024 // maximum number of members tracked; only members with misses have an entry
	// maxAckDelay is the longest time that a busy member is expected to take to ack a
	// ping.
	maxAckDelay = 30 * time.Second
)

// pingTracker detects blocked UDP from how members answer SWIM pings. memberlist pings
// over UDP first and falls back to TCP. A pingTracker is safe for concurrent use.
type pingTracker struct {
	mu          sync.Mutex           // protects the fields below
	failed      map[string]udpMisses // by member name
	consecutive int                  // consecutive pings answered only over TCP, across all members
}

// udpMisses counts one member's consecutive pings that got no UDP ack, although the
// member answered over TCP or was active on its link.
type udpMisses struct {
	count int
	last  time.Time // time of the last counted miss
}

// byUDP records a ping that was acked over UDP.
func (p *pingTracker) byUDP(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.failed, name)
	p.consecutive = 0
}

// byTCP records a ping that was acked only over TCP.
func (p *pingTracker) byTCP(name string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.consecutive++
	p.miss(name, now)
}

// byLink records a ping that got no UDP ack in time, although the member is active on
// its link. The argument lastPacket is when a datagram last arrived from that member.
// If a datagram has arrived since the previous miss, the count of misses is reset,
// because the member was merely slow.
func (p *pingTracker) byLink(name string, now, lastPacket time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.failed[name].last
	if lastPacket.After(last) {
		delete(p.failed, name)
	} else if now.Sub(last) < maxAckDelay {
		return
	}
	p.miss(name, now)
}

// miss counts a missed UDP ack. p.mu must be held.
func (p *pingTracker) miss(name string, now time.Time) {
	f, known := p.failed[name]
	if !known && len(p.failed) >= maxPingEntries {
		return
	}
	if p.failed == nil {
		p.failed = make(map[string]udpMisses)
	}
	p.failed[name] = udpMisses{f.count + 1, now}
}

// withoutUDP returns the sorted names of the members with which UDP appears to be
// blocked in either direction. It discards the entries of members that are not in the
// set alive.
func (p *pingTracker) withoutUDP(alive map[string]bool) (names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, f := range p.failed {
		switch {
		case !alive[name]:
			delete(p.failed, name)
		case f.count >= udpMissThreshold, p.consecutive >= udpMissThresholdAny:
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// WithoutUDP returns the sorted names of the members that this node reaches over TCP
// but not UDP. The usual causes are a firewall, or acks that go to a wrong advertised
// address.
func (m *Mesh) WithoutUDP() []string {
	alive := make(map[string]bool)
	m.pings.mu.Lock()
	missed := slices.Collect(maps.Keys(m.pings.failed))
	m.pings.mu.Unlock()
	for _, name := range missed {
		o, _ := m.Member(name)
		alive[name] = o.Status == StatusAlive || o.Status == StatusSuspect
	}
	return m.pings.withoutUDP(alive)
}

// skipTCPPing is memberlist's DisableTcpPingsForNode hook, called after a UDP ping
// times out. It returns true, and records the miss, if recent traffic on the member's
// link makes the TCP ping unnecessary.
func (m *Mesh) skipTCPPing(name string) bool {
	if !m.canProxyAck(name, "") {
		m.noteBlocked(name)
		wait.Notify(m.pingFailed)
		return false
	}
	m.mu.Lock()
	l := m.byName[name]
	m.mu.Unlock()
	if l != nil && m.transport.route(name) == nil { // a ping that went through a link or relay says nothing about UDP
		m.pings.byLink(name, time.Now(), m.transport.lastSeen.get(l.Peer.Addr))
	}
	return true
}

// pingDelegate records UDP acks.
type pingDelegate struct{ pings *pingTracker }

// AckPayload implements memberlist.PingDelegate.
func (pingDelegate) AckPayload() []byte { return nil }

// NotifyPingComplete implements memberlist.PingDelegate. It is called when a ping is
// acked over UDP.
func (d pingDelegate) NotifyPingComplete(other *memberlist.Node, _ time.Duration, _ []byte) {
	d.pings.byUDP(other.Name)
}
