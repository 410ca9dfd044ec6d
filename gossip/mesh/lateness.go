package mesh

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	// lateBy is how late a timer fires where the machine is short of processor time. It is half of the time in which a ping of
	// membership is to be answered.
	lateBy = 200 * time.Millisecond
	// inTimeFor is how long the timers must fire in time until this node trusts itself again.
	inTimeFor = 2 * time.Second
	// maxHeld is for how long a verdict of membership is held back at most, since it came while this node was unsure. Gossip brings
	// the refutation in the meantime, if there is one.
	maxHeld = 15 * time.Second
	// youngFor is how long after its start a node of a large cluster is unsure.
	youngFor = 30 * time.Second
	// maxLate is for how long in a row a node may do without verdicts. A machine that is slow for good has to do with what it has, and
	// somebody must find the dead.
	maxLate = time.Minute
)

// lateness knows whether this process gets its processor time too late, by its own timers. Such a node hears answers too late,
// so what it believes of others says more of itself. It goes on making links: to wait with them brings 64 to 150 nodes that start
// on two cores to rest no sooner. It reads no clock. Not safe for concurrent use.
type lateness struct {
	since time.Time // the first late timer of those in a row
	until time.Time // when the node is in time again if no other one is late
}

// fired takes a timer that was to fire at due.
func (l *lateness) fired(due, now time.Time) {
	if now.Sub(due) < lateBy {
		return
	}
	if !now.Before(l.until) {
		l.since = now
	}
	l.until = now.Add(inTimeFor)
}

// late says whether this node is to judge nobody.
func (l *lateness) late(now time.Time) bool {
	return now.Before(l.until) && now.Sub(l.since) < maxLate
}

// unsure says whether a verdict of membership that somebody failed says little at this node: it is late, or has just started. Where
// many start together, the one that they were told to join is too busy to defend itself. In a small cluster it is not.
func (r *roster) unsure(now time.Time) bool {
	young := r.wall(now).UnixMilli()-crdt.Inc(r.self.inc).BirthMs() < youngFor.Milliseconds()
	return r.lateness.late(now) || young && r.alive > overlay.MaxComplete
}

var errLate = errors.New("this node is short of processor time")

// Messages of memberlist, by their first byte.
const (
	pingMessage         = 0
	indirectPingMessage = 1
	compoundMessage     = 7
	nackMessage         = 11 // the member of whom you asked does not answer me either
	checkedMessage      = 12 // 4 bytes of checksum, and another message
)

// firstMessage is the first message in a packet of memberlist's, and what comes behind it: news that travel along.
func firstMessage(b []byte) []byte {
	if len(b) > 5 && b[0] == checkedMessage {
		b = b[5:]
	}
	if len(b) > 1 && b[0] == compoundMessage { // a count, as many lengths of 2 bytes, and the messages
		if first := 2 + 2*int(b[1]); first < len(b) {
			return b[first:]
		}
	}
	return b
}

// carriesNews reports whether a packet has more than one message: memberlist counts what travels along as told.
func carriesNews(b []byte) bool {
	return b[0] == compoundMessage || len(b) > 5 && b[0] == checkedMessage && b[5] == compoundMessage
}

// timerFired takes a timer of the control loop that was to fire at due.
func (m *Mesh) timerFired(due, now time.Time) {
	if now.Sub(due) >= lateBy {
		m.count.one(&m.count.TimersLate)
	}
	m.mu.Lock()
	m.roster.lateness.fired(due, now)
	m.mu.Unlock()
}
