package liveness

import "time"

const (
	// SuspectAfter is how long a wanted link may be missing before its peer becomes suspect.
	SuspectAfter = time.Second
	// MaxFailureDelay is the longest time for which a node delays a report of a failure.
	MaxFailureDelay = 15 * time.Second
	// LostAfterDials is the number of consecutive failed dials after which a starved node
	// may suspect a neighbor.
	LostAfterDials = 5
	// floodPeriod is how long a node in a large cluster floods updates after an accusation.
	floodPeriod = 10 * time.Second
)

// SuspectsUnlinked reports whether a live member becomes suspect because a wanted link to it
// is missing. A dial must have failed, because a handshake with a distant member can outlast
// SuspectAfter.
func SuspectsUnlinked(missing time.Duration, failedDials int) bool {
	return failedDials > 0 && missing >= SuspectAfter
}

// DistrustsDials reports whether a missing link may be this node's own fault, so that the
// time does not count for [SuspectsUnlinked].
func (l Local) DistrustsDials() bool { return l.Starved }

// DistrustsStalls reports whether a connection that hangs may be this node's own fault.
func (l Local) DistrustsStalls() bool { return l.Starved }

// IgnoresProbe reports whether a member's missing ack would prove nothing, because this node
// handles acks late. The argument failedDials counts the consecutive failed dials of the
// member if it is a neighbor without a link. Those dials let a cluster of permanently slow
// machines detect a crash.
func (l Local) IgnoresProbe(failedDials int) bool { return l.Starved && failedDials < LostAfterDials }

// DelaysFailures reports whether this node waits up to MaxFailureDelay for a refutation
// before it accepts that a member has failed. When many nodes start together, their seed is
// too busy to refute suspicions in time.
func (l Local) DelaysFailures() bool { return l.Starved || l.Large && l.WarmingUp }

// ShedsLoad reports whether this node should avoid work that would feed an overload. In a
// large cluster, every false suspicion makes all members gossip, and every false failure
// makes some replace links, which leads to more suspicions.
func (l Local) ShedsLoad() bool { return l.Large && l.Starved }

// LimitsHandshakes reports whether this node serves only a few TLS handshakes at once, so that it
// has CPU time left for pings and refutations. A seed may not know yet that the cluster is large.
func (l Local) LimitsHandshakes() bool { return l.Starved }

// Vouches reports whether this node acks pings on behalf of a member whose link last carried
// data silence ago, and is pinged every linkPing. A member that hundreds of nodes contact at
// once is too slow to ack pings itself. In a small cluster, vouching would only delay the
// detection of a power loss.
func (l Local) Vouches(silence, linkPing time.Duration) bool {
	return l.Large && silence <= 2*linkPing
}

// Floods reports whether this node sends membership updates over its links too. memberlist
// sends an update only a few times. If those packets go to members that the sender does not
// reach, a refutation is lost, and its member is declared dead.
//
// In a small cluster, flooding does not wait for signs of a bad network, because the one
// member that connects two sites reaches everybody, and sees none. In a large one, it would
// add to the cost of every join, so it starts with an accusation.
func (l Local) Floods(sinceAccusation time.Duration) bool {
	return !l.Large || sinceAccusation <= floodPeriod
}

// Spares reports whether this node leaves out a neighbor when it floods an update about another
// member. A starved neighbor would otherwise receive each update on all its links, although its
// own slowness causes most of them. To a node that is starved itself, all neighbors lag.
func (l Local) Spares(neighborLags bool) bool { return l.Large && !l.Starved && neighborLags }

// PassesOn reports whether this node floods a new update that has arrived on a link, without
// waiting for memberlist to send it again.
func (l Local) PassesOn() bool { return !l.Large }
