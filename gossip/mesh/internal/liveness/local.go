package liveness

import (
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	// LateThreshold is the delay that indicates CPU starvation. It is half of the default
	// timeout for a SWIM ping.
	LateThreshold = 200 * time.Millisecond
	// RecoveryPeriod is how long timers must be punctual before an overload ends.
	RecoveryPeriod = 2 * time.Second
	// LargeRecoveryPeriod replaces RecoveryPeriod in a large cluster, where a relapse costs
	// more. On an overloaded machine, several timers in a row may be punctual by chance.
	LargeRecoveryPeriod = 10 * time.Second
	// MaxOverloadPeriod is the longest time in the state Overloaded. Without a limit, a
	// cluster of permanently slow machines would never detect a crash.
	MaxOverloadPeriod = time.Minute
	// WarmupPeriod is the duration of the state WarmingUp.
	WarmupPeriod = 30 * time.Second
)

// Health is how well this node can judge others. It is similar to Lifeguard's local health.
type Health uint8

const (
	// Healthy is the normal state. A node of a small cluster also returns to it after
	// MaxOverloadPeriod.
	Healthy Health = iota
	// WarmingUp means that the node has just started in a large cluster, perhaps together
	// with many others.
	WarmingUp
	// Overloaded means that the node's timers fire late, so it also handles replies late.
	Overloaded
	// Saturated follows Overloaded after MaxOverloadPeriod in a large cluster. The node
	// resumes the work that it had postponed, but still avoids feeding the overload.
	Saturated
)

// Local is this node's own condition.
type Local struct {
	// Large is true if the cluster has too many live members for a full mesh.
	Large  bool
	Health Health
}

// A Monitor derives this node's condition from its timers.
type Monitor struct {
	// Members is the number of live members, including this node.
	Members int

	since time.Time // start of the current series of late timers
	last  time.Time // when a timer last fired late
}

func (m *Monitor) large() bool { return m.Members > overlay.MaxComplete }

func (m *Monitor) recovered(now time.Time) bool {
	if m.large() {
		return now.Sub(m.last) >= LargeRecoveryPeriod
	}
	return now.Sub(m.last) >= RecoveryPeriod
}

// TimerFired records that a timer scheduled for due has fired, and reports whether it was late.
func (m *Monitor) TimerFired(due, now time.Time) (late bool) {
	if now.Sub(due) < LateThreshold {
		return false
	}
	if m.recovered(now) {
		m.since = now
	}
	m.last = now
	return true
}

// Local returns the condition of this node, whose process has been running for uptime.
func (m *Monitor) Local(now time.Time, uptime time.Duration) Local {
	l, late := Local{Large: m.large()}, !m.recovered(now)
	switch {
	case late && now.Sub(m.since) < MaxOverloadPeriod:
		l.Health = Overloaded
	case late && l.Large:
		l.Health = Saturated
	case l.Large && uptime < WarmupPeriod:
		l.Health = WarmingUp
	}
	return l
}

// Starved reports whether this node is short of CPU time, and acts on that.
func (l Local) Starved() bool { return l.Health == Overloaded || l.Health == Saturated }
