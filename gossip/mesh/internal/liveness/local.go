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
	// WarmupPeriod is how long after its start a node is warming up.
	WarmupPeriod = 30 * time.Second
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
}

// A Monitor derives this node's condition from its timers.
type Monitor struct {
	// Members is the number of live members, including this node.
	Members int

	late time.Time // when a timer last fired late
}

// TimerFired records that a timer scheduled for due has fired, and reports whether it was late.
func (m *Monitor) TimerFired(due, now time.Time) (late bool) {
	if late = now.Sub(due) >= LateThreshold; late {
		m.late = now
	}
	return late
}

// Local returns the condition of this node, whose process has been running for uptime.
func (m *Monitor) Local(now time.Time, uptime time.Duration) Local {
	return Local{Large: m.Members > overlay.MaxComplete, Starved: now.Sub(m.late) < RecoveryPeriod, WarmingUp: uptime < WarmupPeriod}
}
