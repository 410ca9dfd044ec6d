package group

import (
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
