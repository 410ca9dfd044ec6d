package mesh

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	// lateThreshold is the timer delay that indicates CPU starvation. It is half of the
	// default timeout for a SWIM ping.
	lateThreshold = 200 * time.Millisecond
	// recoveryPeriod is how long timers must fire on time before this node stops
	// counting as overloaded.
	recoveryPeriod = 2 * time.Second
	// maxFailureDelay is the longest time for which this node treats a member as merely
	// suspect after SWIM has declared it failed. The delay gives the member's
	// refutation time to arrive by gossip. It applies only while this node is
	// overloaded or has just started; see distrustsFailures.
	maxFailureDelay = 15 * time.Second
	// warmupPeriod is how long after startup a node in a large cluster delays SWIM's
	// reports of failed members, because many of those reports are false during a mass
	// start.
	warmupPeriod = 30 * time.Second
	// maxOverloadPeriod is the longest continuous time for which an overloaded node
	// suspends failure detection. Without a limit, a cluster of permanently slow
	// machines would never detect a crash.
	maxOverloadPeriod = time.Minute
	// sheddingPeriod is how long a node in a large cluster sheds load after a late timer. On
	// an overloaded machine, several timers in a row may be punctual by chance.
	sheddingPeriod = 10 * time.Second
	// lostAfterDials is the number of consecutive failed dials after which a node that
	// sheds load may suspect a neighbor.
	lostAfterDials = 5
)

// localHealth detects that this process is starved of CPU, by watching for timers that
// fire late. It is similar to Lifeguard's local health awareness.
//
// A starved node processes acks too late and would suspect healthy peers, so it
// suspends failure detection. It does keep opening links: in tests with 64 to 150 nodes
// on two cores, delaying them did not make the cluster settle sooner.
//
// localHealth reads no clock and is not safe for concurrent use.
type localHealth struct {
	since time.Time // start of the current series of late timers
	last  time.Time // when a timer last fired late
}

// fired records that a timer has fired. The argument due is the time for which the
// timer was scheduled.
func (l *localHealth) fired(due, now time.Time) {
	if now.Sub(due) < lateThreshold {
		return
	}
	if now.Sub(l.last) >= recoveryPeriod {
		l.since = now
	}
	l.last = now
}

// overloaded reports whether this node should suspend failure detection.
func (l *localHealth) overloaded(now time.Time) bool {
	return now.Sub(l.last) < recoveryPeriod && now.Sub(l.since) < maxOverloadPeriod
}

// shedsLoad reports whether this node should avoid work that would feed an overload. In a
// large cluster, every false suspicion makes all members gossip, and every false failure
// makes some replace links, which leads to more suspicions. Unlike localHealth.overloaded,
// this state has no time limit; see isLost for how crashes are still detected.
func (r *roster) shedsLoad(now time.Time) bool {
	return r.alive > overlay.MaxComplete && now.Sub(r.health.last) < sheddingPeriod
}

// suspendsProbes reports whether this node is too short of CPU time to trust its probes.
func (r *roster) suspendsProbes(now time.Time) bool {
	return r.health.overloaded(now) || r.shedsLoad(now)
}

// isLost reports whether the named member is a neighbor that this node keeps failing to
// dial. A node that sheds load still suspects such a member if it misses a ping.
func (r *roster) isLost(name string) bool {
	rec := r.records[name]
	return r.alive > overlay.MaxComplete && rec != nil && rec.link == nil && r.wants(name) && rec.fails >= lostAfterDials
}

// ignoresProbe reports whether a missing ack from the named member would prove nothing,
// because this node is short of CPU time.
func (t *transport) ignoresProbe(name string) bool {
	return t.overloaded.Load() && (t.isLost == nil || !t.isLost(name))
}

func (m *Mesh) isLost(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.roster.isLost(name)
}

// ShedsLoad reports whether this node is a member of a large cluster and is short of CPU
// time. Callers should then postpone or batch their background work. ShedsLoad takes no lock.
func (m *Mesh) ShedsLoad() bool { return m.large.Load() && m.transport.overloaded.Load() }

// distrustsFailures reports whether this node should delay SWIM's reports of failed
// members. The node does so if it is overloaded, or if it has just started in a large
// cluster. The second case is needed because when many nodes start together, their seed
// is too busy to refute suspicions in time.
func (r *roster) distrustsFailures(now time.Time) bool {
	young := r.wall(now).UnixMilli()-crdt.Inc(r.self.inc).BirthMs() < warmupPeriod.Milliseconds()
	return r.suspendsProbes(now) || young && r.alive > overlay.MaxComplete
}

var errOverloaded = errors.New("this node is short of CPU time")

// memberlist message types, which are the first byte of a message.
const (
	pingMessage         = 0
	indirectPingMessage = 1
	compoundMessage     = 7
	nackMessage         = 11 // the target of an indirect ping did not answer the intermediary either
	crcMessage          = 12 // a 4-byte CRC followed by another message
)

// firstMessage strips the checksum and compound headers from a memberlist packet. The
// result starts with the first message, followed by any piggybacked updates.
func firstMessage(b []byte) []byte {
	if len(b) > 5 && b[0] == crcMessage {
		b = b[5:]
	}
	if len(b) > 1 && b[0] == compoundMessage { // layout: count, one 2-byte length per message, messages
		if first := 2 + 2*int(b[1]); first < len(b) {
			return b[first:]
		}
	}
	return b
}

// hasPiggyback reports whether a packet contains more than one message. Such a packet
// must be sent even if its first message is no longer needed, because memberlist
// assumes that the membership updates in it were transmitted.
func hasPiggyback(b []byte) bool {
	return b[0] == compoundMessage || len(b) > 5 && b[0] == crcMessage && b[5] == compoundMessage
}

// timerFired records that the control loop's timer has fired. The argument due is the
// time for which the timer was scheduled.
func (m *Mesh) timerFired(due, now time.Time) {
	if now.Sub(due) >= lateThreshold {
		m.count.inc(&m.count.TimersLate)
	}
	m.mu.Lock()
	m.roster.health.fired(due, now)
	m.mu.Unlock()
}
