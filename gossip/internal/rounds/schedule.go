// Package rounds decides when a link runs its next anti-entropy round. It reads no clock: all times are
// nanoseconds on the caller's monotonic clock.
package rounds

import (
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

// A Need is the reason why a link needs a round.
type Need uint8

// The needs.
const (
	None     Need = iota
	Summary       // the peer's Merkle roots differed from ours several times in a row
	Start         // the peer's Merkle roots differed from ours when the link came up
	Graft         // a missing op could not be requested from the peer directly
	Behind        // a send queue overflowed
	Peer          // the peer asked for a round
	Operator      // the operator allowed a blocked mass deletion
	Retry         // the previous round failed
	Confirm       // a mass deletion was blocked, and another round must confirm it
)

const (
	minBackoff = int64(500 * time.Millisecond)
	maxBackoff = int64(30 * time.Second)
	// MinCooldown is the first *cooldown*: the time after a round in which differing summaries trigger no
	// other. It doubles with each round, up to maxBackoff.
	MinCooldown = int64(2 * time.Second)
	// ShortCooldown is the longest cooldown after [Schedule.Hasten].
	ShortCooldown = int64(5 * time.Second)
)

// A Schedule holds the need for the next round on one link, and the delays that earlier rounds have caused.
// The zero value needs no round. It is not safe for concurrent use.
type Schedule struct {
	need     Need
	at       int64 // the earliest start of the needed round
	checking bool  // a fresh summary must confirm the need

	behind     bool // queued ops were dropped, and no round has started since
	catchingUp bool // the running round has taken over behind

	backoff     int64 // the delay after the last failed round
	cooldown    int64
	cooldownEnd int64
	concludedAt int64
	opened      uint64
}

// Need returns why a round is needed, and its earliest start.
func (s *Schedule) Need() (why Need, at int64) { return s.need, s.at }

// Needs reports whether a round is needed, now or later.
func (s *Schedule) Needs() bool { return s.need != None }

// Due reports whether a round should start now.
func (s *Schedule) Due(now int64) bool { return s.need != None && now >= s.at }

// Request schedules a round for the given time. An earlier request stays as it is, so that new ones cannot
// cut short the backoff after a failure. Only Operator overrides it.
func (s *Schedule) Request(why Need, at int64) {
	if s.need == None || why == Operator {
		s.need, s.at = why, at
	}
}

// Cancel withdraws the request, if it has the given reason.
func (s *Schedule) Cancel(why Need) {
	if s.need == why {
		s.need = None
	}
}

// Postpone moves the needed round to the given time.
func (s *Schedule) Postpone(until int64) { s.at = until }

// Check postpones the needed round until [Schedule.Checked], or the given time.
func (s *Schedule) Check(until int64) { s.checking, s.at = true, until }

// Checked notes that a summary has arrived.
func (s *Schedule) Checked(now int64) {
	if s.checking {
		s.checking, s.at = false, min(s.at, now)
	}
}

// Advance starts the needed round by the given time, unless it waits for a reason of its own.
func (s *Schedule) Advance(by int64) {
	if s.need != Retry && s.need != Confirm && s.need != Start {
		s.at = min(s.at, by)
	}
}

// FallBehind notes that queued ops were dropped. Only a round, or equal replicas, make up for that.
func (s *Schedule) FallBehind(now int64) {
	s.behind = true
	s.Hasten(now)
}

// IsBehind reports whether ops were dropped, and no round has started since.
func (s *Schedule) IsBehind() bool { return s.behind }

// Hasten shortens the cooldown. Call it after dropping data, which only a round can repair.
func (s *Schedule) Hasten(now int64) {
	s.cooldown = min(s.cooldown, ShortCooldown)
	s.cooldownEnd = min(s.cooldownEnd, now+ShortCooldown)
}

// Cooled reports whether differing summaries may trigger a round.
func (s *Schedule) Cooled(now int64) bool { return now >= s.cooldownEnd }

// Converged notes that the replicas are equal, apart from ops in flight. It resets the cooldown only if no
// round has run for twice as long, or else a recurring mismatch would trigger rounds at the highest rate.
func (s *Schedule) Converged(now int64) {
	if now >= s.cooldownEnd+s.cooldown {
		s.cooldown = 0
	}
	s.Cancel(Summary)
}

// Equal notes that the replicas are exactly equal, so no round is needed for any reason.
func (s *Schedule) Equal() { s.need, s.behind = None, false }

// NextID returns the ID for a round that this side opens.
func (s *Schedule) NextID() uint64 {
	s.opened++
	return s.opened
}

// Begin notes that either side has opened a round. One of Fail, Refuse and Finish must follow.
func (s *Schedule) Begin() {
	s.need, s.checking = None, false
	s.catchingUp, s.behind = s.behind, false
}

// Conclude notes that the round's result has been applied to this replica.
func (s *Schedule) Conclude(now int64) { s.concludedAt = now }

// ConcludedAt returns the time of the last Conclude, or 0.
func (s *Schedule) ConcludedAt() int64 { return s.concludedAt }

// Finish starts the cooldown after a complete round.
func (s *Schedule) Finish(now int64) {
	s.backoff = 0
	s.cooldown = backoff.Next(s.cooldown, MinCooldown, maxBackoff)
	s.cooldownEnd = now + s.cooldown
}

// Fail schedules a retry with exponential backoff.
func (s *Schedule) Fail(now int64, random *rand.Rand) {
	s.backoff = backoff.Next(s.backoff, minBackoff, maxBackoff)
	s.Refuse(now + s.backoff + random.Int64N(s.backoff/2+1))
}

// Refuse schedules a retry at the time that a busy peer has asked for.
func (s *Schedule) Refuse(retryAt int64) {
	s.behind = s.behind || s.catchingUp
	s.Request(Retry, retryAt)
}
