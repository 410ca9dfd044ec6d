package group

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// LastContact returns the current time on the leader. On any other replica, it returns
// when the replica last processed a message from a leader, or the zero time if it has
// not since it started.
func (g *Group) LastContact() time.Time {
	if g.raft.State() == raft.Leader {
		return time.Now()
	}
	return g.raft.LastContact()
}

// Unreachable returns the voters that did not answer this replica's last request for a
// pre-vote. A replica makes these requests only while it has no leader, and the result is
// current only then.
func (g *Group) Unreachable() []Server {
	voters, _ := g.voters() // none if Raft has shut down
	return slices.DeleteFunc(voters, func(v Server) bool { return !g.transport.preVoteFailed(v.ID) })
}
