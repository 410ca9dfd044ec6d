package knowledge

import "time"

const (
	// AloneAfter is how long a node that is not synced waits for a link before it is cut off.
	AloneAfter = 5 * time.Second
	// MaxIsolation is how long a synced node that has lost all its links stays synced.
	MaxIsolation = 30 * time.Second
)

// A Node is the state machine of a node as a whole. The zero value is a node that has just
// started. It is not safe for concurrent use.
//
// A node becomes synced once its member list is synced and no replica is still syncing. It
// stays synced when a replica is opened later, because another node serves the reads of that
// keyspace until its data has arrived.
type Node struct {
	state         State
	isolatedSince time.Time // since when the node has had peers, but no link; otherwise zero
}

// State returns the state of the node.
func (n *Node) State() State { return n.state }

// Isolated returns for how long the node has had peers, but no link.
func (n *Node) Isolated(now time.Time) (d time.Duration, isolated bool) {
	return now.Sub(n.isolatedSince), !n.isolatedSince.IsZero()
}

// Step records whether the node is in contact with its cluster: it has a link, or is the only
// member. If the result reset is true, the caller must reset every replica to the node's state.
func (n *Node) Step(now time.Time, inContact bool) (reset bool) {
	before := n.state
	if inContact {
		n.isolatedSince = time.Time{}
		if n.state == CutOff {
			n.state = NotSynced
		}
		return n.state != before
	}
	if n.isolatedSince.IsZero() {
		n.isolatedSince = now
	}
	timeout := AloneAfter
	if n.state == Synced {
		timeout = MaxIsolation
	}
	if now.Sub(n.isolatedSince) > timeout {
		n.state = CutOff
	}
	return n.state == CutOff // every time, for the replicas that were opened since
}

// CaughtUp records that the member list is synced and no replica is still syncing.
func (n *Node) CaughtUp() { n.state = Synced }
