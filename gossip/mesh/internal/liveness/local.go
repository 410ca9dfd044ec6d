package liveness

import (
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	// LateThreshold is the delay that indicates CPU starvation. It is half of the default
	// timeout for a SWIM ping.
	LateThreshold = 200 * time.Millisecond
	// RecoveryPeriod is how long timers must be punctual before a starvation ends. On an
	// overloaded machine, several timers in a row may be punctual by chance.
	RecoveryPeriod = 10 * time.Second
	// hiccupPeriod replaces RecoveryPeriod after an isolated late timer in a small cluster, so
	// that occasional CPU steal does not delay the detection of a crash.
	hiccupPeriod = 2 * time.Second
	// WarmupPeriod is how long after its start a node is warming up.
	WarmupPeriod = 30 * time.Second
	// MaxWarmup limits the extensions of that period; see [Monitor.NoteOverload].
	MaxWarmup = 3 * time.Minute
	// IsolatedAfter is how long a node may lack all its links before it is isolated. It leaves time
	// for a dial to time out and be repeated.
	IsolatedAfter = 8 * time.Second
	// maxPingPause allows for chance: a member is pinged about once per second on average.
	maxPingPause = 30 * time.Second
)

// Local is this node's own condition. It is similar to Lifeguard's local health.
type Local struct {
	// Large is true if the cluster has too many live members for a full mesh.
	Large bool
	// Starved is true if the node is short of CPU time: its timers fire late, so it also
	// handles replies late.
	Starved bool
	// WarmingUp is true if the node has just started, perhaps together with many others.
	WarmingUp bool
	// Isolated is true if the node cannot replicate with any peer, although SWIM reports live members or pings it.
	// The node publishes this, because no other member can tell: each knows only its own links.
	Isolated bool
}

// A Monitor derives this node's condition from its timers and links.
type Monitor struct {
	// Members is the number of live members, including this node.
	Members int

	starvedUntil  time.Time
	lastOverload  time.Duration // the uptime at the last sign of overload during the warm-up
	linklessSince time.Time     // zero unless the node lacks all its links
	isolated      bool
	pings         uint64 // see NotePings
	pingedUntil   time.Time
}

// TimerFired records that a timer scheduled for due has fired, and reports whether it was late.
func (m *Monitor) TimerFired(due, now time.Time) (late bool) {
	if now.Sub(due) < LateThreshold {
		return false
	}
	period := RecoveryPeriod
	if isolated := !due.Before(m.starvedUntil); isolated && !m.large() {
		period = hiccupPeriod
	}
	m.starvedUntil = now.Add(period)
	return true
}

// NoteOverload records repeated late timers, or a member that has refuted its failure. That restarts the
// warm-up unless it has ended, because a slow mass start keeps the seeds busy for longer than the other nodes.
func (m *Monitor) NoteOverload(uptime time.Duration) {
	if m.warmingUp(uptime) {
		m.lastOverload = max(m.lastOverload, uptime)
	}
}

func (m *Monitor) warmingUp(uptime time.Duration) bool {
	return uptime < min(m.lastOverload+WarmupPeriod, MaxWarmup)
}

// NoteLinks records whether the node wants links to live members, and has no working link at all.
// A starved node does not become isolated, because its handshakes may merely be slow.
func (m *Monitor) NoteLinks(now time.Time, linkless bool) {
	switch {
	case !linkless:
		m.linklessSince, m.isolated = time.Time{}, false
	case m.linklessSince.IsZero(), m.Local(now, 0).DistrustsDials():
		m.linklessSince = now
	case now.Sub(m.linklessSince) >= IsolatedAfter:
		m.isolated = true
	}
}

// NotePings records how many pings the node has received so far.
func (m *Monitor) NotePings(now time.Time, count uint64) {
	switch {
	case m.Members > 1:
		m.pingedUntil = time.Time{}
	case count != m.pings:
		m.pingedUntil = now.Add(maxPingPause)
	}
	m.pings = count
}

// PingedAlone reports whether members ping the node, and so count it as alive, although it knows no live member.
func (m *Monitor) PingedAlone(now time.Time) bool { return m.Members <= 1 && now.Before(m.pingedUntil) }

// IgnoresPings reports whether an isolated node should stop answering pings, because the members may not accept
// its tags. A node that knows a member needs to be suspected only once, because they accept those of its refutation.
func (m *Monitor) IgnoresPings(now time.Time, neverLinked bool) bool {
	recent := now.Sub(m.linklessSince) < IsolatedAfter+maxPingPause
	return m.isolated && (m.PingedAlone(now) || neverLinked && recent)
}

func (m *Monitor) large() bool { return m.Members > overlay.MaxComplete }

// Local returns the condition of this node, whose process has been running for uptime.
func (m *Monitor) Local(now time.Time, uptime time.Duration) Local {
	return Local{Large: m.large(), Starved: now.Before(m.starvedUntil), WarmingUp: m.warmingUp(uptime), Isolated: m.isolated}
}
