package services

import (
	"time"

	"github.com/meshkv/meshkv/client"
)

// settleTime is how long a node must have been in contact with its cluster before it
// trusts its failure detector. After a partition heals, the other members return one by one.
const settleTime = 10 * time.Second

// A Member is a node as the failure detector sees it.
type Member struct {
	Name, Address, Zone string
	Status              client.MemberStatus
}

// Membership is a node's current view of its cluster.
type Membership struct {
	Members []Member // including the node itself
	// InContact reports that the node can reach at least one other member, and ContactFor
	// for how long it has been able to.
	InContact  bool
	ContactFor time.Duration
}

// A verdict is what the catalog reports about a node.
type verdict uint8

const (
	gone        verdict = iota // the node has left, and its services are hidden
	alive                      // alive or suspect
	failed                     // the node failed while this one could reach others
	unreachable                // the node counts as failed, but this one may be the one that is cut off
	unknown                    // the node has records, and this one may not have heard of it as a member yet
)

// liveness turns membership into verdicts. A node that is cut off sees all others fail,
// and cannot tell that from their real failure. So a failure counts only if this node
// observes it while it is in contact with the cluster. It does no I/O and reads no clock.
type liveness struct {
	members map[string]Member
	// confirmed holds the nodes that have failed or left for certain.
	confirmed map[string]bool
	settled   bool
}

// update replaces the membership. hasRecords reports whether a node has any records, so
// that liveness can forget the nodes that have none.
func (l *liveness) update(m Membership, hasRecords func(node string) bool) {
	l.settled = m.InContact && m.ContactFor >= settleTime
	l.members = make(map[string]Member, len(m.Members))
	if l.confirmed == nil {
		l.confirmed = make(map[string]bool)
	}
	for _, member := range m.Members {
		l.members[member.Name] = member
		switch {
		case member.Status == client.MemberLeft, member.Status == client.MemberFailed && l.settled:
			l.confirmed[member.Name] = true
		case member.Status != client.MemberFailed:
			delete(l.confirmed, member.Name)
		}
	}
	for name := range l.confirmed {
		if _, listed := l.members[name]; !listed && !hasRecords(name) {
			delete(l.confirmed, name)
		}
	}
}

func (l *liveness) verdict(name string) verdict {
	m, listed := l.members[name]
	switch {
	case !listed && !l.settled && !l.confirmed[name]:
		return unknown
	case !listed, m.Status == client.MemberLeft:
		return gone
	case m.Status != client.MemberFailed:
		return alive
	case l.confirmed[name]:
		return failed
	}
	return unreachable
}

// nodeOf describes a member that is not gone. own is the record with its own checks, or nil.
func nodeOf(m Member, v verdict, own *record) client.ServiceNode {
	membership := client.CheckResult{ID: membershipCheck, Name: "Membership", Type: client.CheckTypeMembership, Status: client.CheckPassing, Output: "The node is alive."}
	switch v {
	case failed:
		membership.Status, membership.Output = client.CheckCritical, "The node has failed or is unreachable."
	case unreachable, unknown:
		membership.Output = "The node is presumed alive: the node that answered has no stable contact with its cluster."
	}
	n := client.ServiceNode{Name: m.Name, Address: m.Address, Zone: m.Zone, Checks: []client.CheckResult{membership}}
	if own != nil {
		n.Checks = append(n.Checks, own.Checks...)
	}
	n.Status = worst(client.CheckPassing, n.Checks)
	return n
}
