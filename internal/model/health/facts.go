// Package health computes how many more servers a cluster can lose, and what is
// wrong with its Raft groups.
//
// The package is pure. Its input is a [Facts] value, which a server collects from
// the other servers (see host.Host.Survey). Status output, metrics, the
// safe-to-stop signal and the refusals of "leave" and "decommission" all derive
// from the same facts, so they cannot disagree.
//
// A voter is identified by its replica ID, which is the server's name and its
// disk ID. A live node with the voter's name but another disk does not count.
package health

import "slices"

// SystemGroup is the name of the Raft group that stores the placement table, which
// lists the servers and the strong keyspaces.
const SystemGroup = "_system"

// Facts is the state of all Raft groups at one moment, as seen from one node.
type Facts struct {
	Groups  []Group  // sorted by name
	Servers []Server // sorted by name
}

// A Server is a node that can hold Raft replicas. It is either registered in the
// placement table, or it answered the health survey.
type Server struct {
	Name string
	Zone string
	// Up reports that the server answered and is not shutting down.
	Up bool
	// Registered reports that the placement table lists the server with its current disk.
	Registered bool
	// DiskFull reports that the server's disk is full or nearly so.
	DiskFull bool
	// Draining reports that the server was decommissioned and takes no replicas.
	Draining bool
	// Left reports that the server has left the cluster, or was forced to.
	Left bool
}

// A Group is one Raft group.
type Group struct {
	// Name is the name of a keyspace, the name of a Raft log that several keyspaces
	// share, or [SystemGroup].
	Name string
	// Keyspaces are the user keyspaces that the group stores, sorted.
	Keyspaces []string
	// Wanted is the configured number of voters.
	Wanted int
	// Leader is the server that answered as the leader, or empty if none did.
	Leader string
	// Starting reports that all running replicas were opened just now, so that they may not
	// have held an election yet.
	Starting bool
	// Change describes the membership change in progress, or is empty.
	Change   string
	Replicas []Replica // sorted by ID
}

// A Replica is a member of a Raft group.
type Replica struct {
	ID     string // server name, a slash, and disk ID
	Server string
	Zone   string
	Voter  bool
	State  State
	// Lag is the number of committed log entries that the replica lacks, or 0 if unknown.
	Lag uint64
	// DiskFull reports that the replica is Behind because its disk is full or nearly so. Its log
	// may be complete, but can stop growing at any time.
	DiskFull bool
	// Detour is nil unless the replica's server depends on other servers as relays.
	Detour *Detour
}

// A State is the condition of one replica.
type State string

// The states of a replica.
const (
	// Unknown means that the replica was not queried.
	Unknown State = "unknown"
	// Healthy means that the replica answers, follows the leader and is caught up.
	Healthy State = "healthy"
	// Behind means that the replica answers, but lacks committed entries, has no
	// leader, or cannot write to its disk.
	Behind State = "behind"
	// Stopped means that the server answers with the right disk, but does not run
	// the replica: it is starting or shutting down, or the replica is damaged.
	Stopped State = "stopped"
	// Unreachable means that the replica's server does not answer.
	Unreachable State = "unreachable"
	// Wiped means that the replica's Raft state is lost: a server with the same name
	// answers, but has a different disk ID.
	Wiped State = "wiped"
)

// Answers reports whether a replica in this state is known to be running, with its Raft
// state intact.
func (s State) Answers() bool { return s == Healthy || s == Behind }

// Missing reports whether a replica in this state is known to be unable to vote.
func (s State) Missing() bool { return s == Stopped || s == Unreachable || s == Wiped }

// Voters returns the replicas that have a vote.
func (g *Group) Voters() []Replica {
	return slices.DeleteFunc(slices.Clone(g.Replicas), func(r Replica) bool { return !r.Voter })
}

// Holds reports whether the group has a replica under the server's name, with any disk ID.
func (g *Group) Holds(server string) bool {
	return slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Server == server })
}

// electing reports whether the group has no leader only because it is still starting, and all
// its voters are expected to take part in its first election.
func (g *Group) electing() bool {
	return g.Leader == "" && g.Starting && g.countVoters(func(r Replica) bool { return r.State == Unreachable || r.State == Wiped }) == 0
}

// countVoters returns the number of voters for which match returns true.
func (g *Group) countVoters(match func(Replica) bool) (n int) {
	for _, r := range g.Replicas {
		if r.Voter && match(r) {
			n++
		}
	}
	return n
}

// quorum returns the size of a majority of the voters.
func (g *Group) quorum() int { return len(g.Voters())/2 + 1 }
