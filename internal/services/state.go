package services

import (
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
)

// errNotSynced is the answer to a query while the catalog is not synced. An empty list would
// make load balancers drop their targets.
var errNotSynced = fmt.Errorf("%w: this node has not received the service catalog from its cluster yet", client.ErrJoining)

// State returns what the catalog knows:
//
//   - NotSynced: queries fail with client.ErrJoining.
//   - Synced: answers have the records and the failures that the node's peers know.
//   - CutOff: answers are the last known ones, which may come from the node's disk.
//
// The catalog leaves NotSynced permanently when it is first Synced. It needs no quorum.
func (c *Catalog) State() knowledge.State {
	state := sourceState(c.cfg.Cluster.MemberList(), c.localReplica())
	switch {
	case c.everSynced.Load():
		if state != knowledge.Synced {
			return knowledge.CutOff
		}
	case !c.active.Load(): // the first query will wait for the view
		if state == knowledge.Synced {
			c.everSynced.Store(true)
		}
	case state == knowledge.Synced: // the view has yet to catch up
		wait.Notify(c.wake)
		return knowledge.NotSynced
	case !wait.Closed(c.view.ready):
		return knowledge.NotSynced
	}
	return state
}

func (c *Catalog) localReplica() *Replica {
	replica, _ := c.cfg.Cluster.Open(IfPresent) // cannot fail for this purpose
	return replica
}

// sourceState combines the states of the catalog's two sources. The replica may be nil.
func sourceState(members knowledge.State, replica *Replica) knowledge.State {
	if replica == nil || members == knowledge.NotSynced {
		return members
	}
	if state := replica.State(); state != knowledge.Synced {
		return state
	}
	return members
}
