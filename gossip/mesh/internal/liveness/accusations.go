package liveness

import "time"

// maxAccused is the maximum number of members in Accusations. A full table is cleared, which
// at worst makes this node wait for its own suspicion timeouts.
const maxAccused = 4096

// Accusations records the reports that members are suspect or dead. memberlist believes a
// report of a death at once and passes it on, even if the reporter is badly connected and its
// suspicion never reached the member.
type Accusations struct {
	// RefutationPeriod is the time that a member needs to refute a suspicion.
	RefutationPeriod time.Duration

	first  map[uint64]accusation // by member ID
	latest time.Time
}

// An accusation records when a SWIM incarnation was first accused.
type accusation struct {
	incarnation uint32
	since       time.Time
}

// Note records a report against the given SWIM incarnation of a member.
func (a *Accusations) Note(now time.Time, member uint64, incarnation uint32) {
	a.latest = now
	first, known := a.first[member]
	if known && first.incarnation >= incarnation {
		return
	}
	if a.first == nil || !known && len(a.first) >= maxAccused {
		a.first = make(map[uint64]accusation)
	}
	a.first[member] = accusation{incarnation, now}
}

// NoteIsolation records that a member has reported the start or the end of its isolation. That is as
// urgent as a suspicion and its refutation.
func (a *Accusations) NoteIsolation(now time.Time) { a.latest = now }

// BelievesDeath reports whether the member has had time to refute a report that was passed to
// Note. If not, the report counts only as a suspicion. That does not delay the detection of a
// crash, because a suspicion then precedes the report of the death.
func (a *Accusations) BelievesDeath(now time.Time, member uint64, incarnation uint32) bool {
	first := a.first[member]
	return first.incarnation == incarnation && now.Sub(first.since) >= a.RefutationPeriod
}

// Latest returns when the latest report arrived.
func (a *Accusations) Latest() time.Time { return a.latest }
