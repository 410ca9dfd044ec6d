// Package liveness decides whether a member is alive.
//
// [Judge] turns the [Evidence] about one member into a status and its reason. [Local] is this
// node's own condition, which determines how far that evidence can be trusted. Its methods are
// the rules that depart from plain SWIM; docs/design/mesh.md gives the reason for each.
//
// The package performs no I/O and reads no clock. Its types are not safe for concurrent use.
package liveness

// A Status is a member's liveness. The values are those of mesh.Status, which documents them.
type Status uint8

// The statuses.
const (
	Unknown Status = iota
	Alive
	Suspect
	Failed
	Left
	Reaped
)

// Evidence is what this node knows about one member.
type Evidence struct {
	SWIM       Status // the membership protocol's opinion; never Suspect
	Restarted  bool   // a link leads to a newer process than the one that SWIM knows
	SaidBye    bool   // the process announced on a link that it is leaving the cluster
	Stopped    bool   // the newest known process announced that it has stopped
	Removed    bool   // an operator removed the process
	LinkActive bool   // the member's link has carried data recently
	Unlinked   bool   // a wanted link is missing; see [SuspectsUnlinked]
	Isolated   bool   // the member reports [Local.Isolated], and no working link contradicts that
	Delayed    bool   // this node is waiting for a refutation; see [Local.DelaysFailures]
}

// A Reason names the evidence that decided a verdict. It appears in the log.
type Reason string

// The reasons.
const (
	BySWIM     Reason = "reported by the membership protocol"
	Restarted  Reason = "a new process has connected"
	SaidBye    Reason = "announced that it is leaving"
	Stopped    Reason = "announced that it has stopped"
	Removed    Reason = "removed by an operator"
	Unlinked   Reason = "cannot be connected to"
	Isolated   Reason = "answers pings, but has no working link to any member"
	LinkActive Reason = "reported as failed, but its connection is active"
	Delayed    Reason = "reported as failed while this node is overloaded or starting"
)

// A Verdict is a member's status with its reason.
type Verdict struct {
	Status Status
	Reason Reason
}

// Gone reports whether the member's process has left on evidence other than SWIM's.
func (e Evidence) Gone() bool {
	e.Restarted = false
	v := Judge(e)
	return v.Reason == SaidBye || v.Reason == Removed
}

// Judge returns the verdict on a member. The first case that applies decides.
func Judge(e Evidence) Verdict {
	switch {
	case e.SWIM == Unknown, e.SWIM == Reaped:
		return Verdict{e.SWIM, BySWIM}
	case e.Restarted && e.Stopped:
		return Verdict{Suspect, Stopped}
	case e.Restarted: // all other evidence concerns the old process
		return Verdict{Alive, Restarted}
	case e.SaidBye:
		return Verdict{Left, SaidBye}
	case e.SWIM == Alive && e.Isolated && e.Removed:
		return Verdict{Left, Removed}
	case e.SWIM == Alive && e.Isolated: // everything that the member has published is going stale
		return Verdict{Failed, Isolated}
	case e.SWIM == Alive && e.Stopped: // not failed yet, so that a quick restart hides none of its keys
		return Verdict{Suspect, Stopped}
	case e.SWIM == Alive && e.Unlinked:
		return Verdict{Suspect, Unlinked}
	case e.SWIM != Failed:
		return Verdict{e.SWIM, BySWIM}
	case e.LinkActive: // UDP is blocked, or most other members cannot reach the member
		return Verdict{Suspect, LinkActive}
	case e.Removed: // only now, so that no peer can remove a member that this node knows to be alive
		return Verdict{Left, Removed}
	case e.Delayed:
		return Verdict{Suspect, Delayed}
	}
	return Verdict{Failed, BySWIM}
}
