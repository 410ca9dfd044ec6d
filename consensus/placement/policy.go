package placement

import (
	"cmp"
	"math"
	"time"
)

// A Policy says when voters are replaced. The zero Policy is usable.
type Policy struct {
	// ReplaceAfter is how long a voter's server must be dead before the voter is
	// replaced. A short time copies data for a mere reboot; a long one prolongs the
	// period of reduced fault tolerance. Default 5 min.
	ReplaceAfter time.Duration
	// GiveUpAfter is how long a learner may be unreachable before its addition is
	// abandoned. Default 30 s.
	GiveUpAfter time.Duration
	// NewDiskAfter is how long a voter must be unreachable before a server with the
	// same name and another disk replaces it. The wait protects a live voter from a
	// second process that was started under its name by mistake. It gives the voter
	// time to answer, or gossip membership time to reject the duplicate. Default 5 s,
	// and at most GiveUpAfter.
	NewDiskAfter time.Duration
	// StableAfter is how long a server must be alive before a healthy voter is moved to
	// it to spread a group over zones. Default 30 s.
	StableAfter time.Duration
	// Settle is how long the number of voters is left alone after an operator's
	// command, even if the number is even or below the desired count. This gives the
	// operator time for the next command. Default 10 min.
	Settle time.Duration
	// Pairs lets a group grow from one voter to two. That tolerates no failure either, but leaves a
	// replica from which the group can heal.
	Pairs bool
	// CaughtUp is the maximum lag, in log entries, at which a learner is promoted.
	// Default 256.
	CaughtUp uint64
}

func (p Policy) withDefaults() Policy {
	p.ReplaceAfter = cmp.Or(p.ReplaceAfter, 5*time.Minute)
	p.GiveUpAfter = cmp.Or(p.GiveUpAfter, 30*time.Second)
	p.NewDiskAfter = min(cmp.Or(p.NewDiskAfter, 5*time.Second), p.GiveUpAfter)
	p.StableAfter = cmp.Or(p.StableAfter, 30*time.Second)
	p.Settle = cmp.Or(p.Settle, 10*time.Minute)
	p.CaughtUp = cmp.Or(p.CaughtUp, 256)
	return p
}

// GivesUp reports whether a member has been unreachable for GiveUpAfter.
func (p Policy) GivesUp(m Member) bool { return !m.Heard && m.Silent >= p.withDefaults().GiveUpAfter }

// YieldsToNewDisk reports whether a member has been unreachable for NewDiskAfter, so
// that a server with the same name and a new disk may replace the member.
func (p Policy) YieldsToNewDisk(m Member) bool {
	return !m.Heard && m.Silent >= p.withDefaults().NewDiskAfter
}

// pollInterval is how long to wait before observing a group again, when only a new
// Observation can show progress.
const pollInterval = time.Second

// An Observation is the state of a keyspace's Raft group as reported by its leader. It
// must describe the same group as the placement entry, not one from before or after a
// recovery.
//
// The configuration must be committed, and the leader must have confirmed its
// leadership (a read index is enough). Otherwise the placement table could record a
// configuration that another leader later reverts.
type Observation struct {
	Leader  string // the leader's replica ID; if empty, the other fields are ignored
	Index   uint64 // log index of the configuration
	Members []Member
}

// A Member is a replica in a group's observed Raft configuration.
type Member struct {
	ID     string
	Server string
	Voter  bool
	Lag    uint64 // log entries behind the leader, or UnknownLag
	// Heard is set if the replica answers RPCs addressed to its ID. This is more
	// reliable than gossip membership or the placement table, which go by a server name
	// that another process may have taken. Silent is how long the replica has not answered,
	// or 0 if that is unknown.
	Heard  bool
	Silent time.Duration
}

// UnknownLag is the Lag of a member that has not responded to the leader.
const UnknownLag = math.MaxUint64

// Alive reports whether a server is alive, and since when the caller has seen it in
// that state. For a server that has left the cluster or was forcibly removed, Alive
// returns false and the zero time. The voters of such a server are therefore replaced
// without waiting for ReplaceAfter.
type Alive func(server string) (alive bool, since time.Time)

// A Step is a kind of Action.
type Step uint8

// The steps. All but None and Record are executed by the group's leader, and only if
// its configuration is still the one at Action.Index. Every step is safe to repeat; if
// its outcome is unknown, the next Observation reveals it.
const (
	None           Step = iota
	Record              // write Action.Keyspace to the placement table, unless the entry has changed
	AddLearner          // add Action.Replica to the group as a learner
	Promote             // make Action.Replica a voter
	Remove              // remove Action.Replica from the group
	TransferLeader      // transfer leadership to Action.Replica
)

// String returns the name of the step.
func (s Step) String() string {
	return enumName([]string{"none", "record", "add learner", "promote", "remove", "transfer leader"}, int(s), "step")
}

// A Reason explains why Policy.Next takes no action.
type Reason string

// The possible reasons. Fine means that the group needs no change.
const (
	Fine       Reason = ""
	NoLeader   Reason = "no leader is known"
	NoQuorum   Reason = "no majority of the voters is alive"
	Outdated   Reason = "what is known of the group is older than the entry"
	NoSpare    Reason = "no server can take another replica"
	Dead       Reason = "a voter is dead, not for long enough to replace it"
	CatchingUp Reason = "a learner catches up"
	Unsafe     Reason = "too few voters would be alive after the next step"
	Settling   Reason = "a command left this number of voters a short time ago"
	Gone       Reason = "the keyspace was removed"
)

// An Action is the next step for one keyspace.
type Action struct {
	Do       Step
	Keyspace Keyspace // the entry to write, if Do is Record
	Replica  Replica  // the member that the step affects
	Index    uint64   // log index of the configuration that the step applies to
	// Why is the reason for doing nothing, if Do is None.
	Why Reason
	// Wait is when to call Policy.Next again even if its inputs have not changed, or
	// zero if there is no need. It is set only if Do is None.
	Wait time.Time
}
