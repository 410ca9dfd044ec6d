package services

import (
	"time"

	"github.com/meshkv/meshkv/client"
)

// reconfirmTimeout is how long the records of a node's earlier run stay critical after the
// node has returned from a failure. The node normally rewrites or deletes them at once. The
// limit is needed because a node can also change its incarnation without a restart.
const reconfirmTimeout = 10 * time.Second

// A Member is a node as the failure detector sees it.
type Member struct {
	Name, Address, Zone string
	Inc                 string              // incarnation, which every restart changes
	Status              client.MemberStatus // empty if the member was removed from the list
	// Unmonitored marks a failed member that only the member directory lists. The node does
	// not call [Catalog.MemberChanged] when such a member is removed.
	Unmonitored bool
}

// A membership is an update of a node's view of its cluster.
type membership struct {
	members []Member
	partial bool // members has only the members that changed
	synced  bool // the node's failure detector can be trusted; see [Cluster.MemberList]
}

// A verdict is what the catalog reports about a node.
type verdict uint8

const (
	gone        verdict = iota // the node has left, and its services are hidden
	alive                      // alive or suspect
	failed                     // the node failed while this one could reach others
	unreachable                // the node counts as failed, but this one may be the one that is cut off
	unknown                    // the node has records, and this one is cut off and does not list it as a member
)

// presumedAlive reports whether the node counts as alive only because this one may be cut off.
func (v verdict) presumedAlive() bool { return v == unreachable || v == unknown }

// liveness turns membership into verdicts. A node that is cut off sees all others fail,
// and cannot tell that from their real failure. So a failure counts only if the member list
// shows it while that list is synced. It does no I/O and reads no clock.
type liveness struct {
	members map[string]Member
	synced  bool
	// down holds the nodes that have failed or left for certain. downVersion counts its changes.
	down        map[string]bool
	downVersion uint64
	// returned holds the nodes that have restarted after being down, and when their
	// reconfirmTimeout ends.
	returned map[string]time.Time
}

func newLiveness() liveness {
	return liveness{members: make(map[string]Member), down: make(map[string]bool), returned: make(map[string]time.Time)}
}

// update applies m, and returns the nodes whose verdict may have changed, or all = true.
// Unless the member list becomes synced or ceases to be, a partial update takes time only for
// the members in it. hasRecords reports whether a node has any records, so that liveness can
// forget the nodes that have none.
func (l *liveness) update(now time.Time, m membership, hasRecords func(node string) bool) (changed []string, all bool) {
	all, l.synced = !m.partial || m.synced != l.synced, m.synced
	for name, until := range l.returned {
		if !now.Before(until) {
			delete(l.returned, name)
			changed = append(changed, name)
		}
	}
	previous := l.members
	if !m.partial {
		l.members = make(map[string]Member, len(m.members))
	}
	for _, member := range m.members {
		name, old := member.Name, previous[member.Name]
		if member != old {
			changed = append(changed, name)
		}
		if member.Status == "" {
			delete(l.members, name)
			l.forget(name, hasRecords)
			continue
		}
		l.members[name] = member
		wasDown := l.down[name]
		if l.judge(member); wasDown && !l.down[name] && old.Inc != "" && old.Inc != member.Inc {
			l.returned[name] = now.Add(reconfirmTimeout)
		}
	}
	if all {
		for _, member := range l.members {
			l.judge(member)
		}
		for name := range l.down {
			l.forget(name, hasRecords)
		}
	}
	return changed, all
}

// judge records whether a member is down for certain.
func (l *liveness) judge(m Member) {
	if m.Status != client.MemberFailed || l.synced {
		l.setDown(m.Name, m.Status == client.MemberFailed || m.Status == client.MemberLeft)
	}
}

// forget drops a node that is neither a member nor has records.
func (l *liveness) forget(name string, hasRecords func(node string) bool) {
	if _, listed := l.members[name]; !listed && l.synced && !hasRecords(name) {
		l.setDown(name, false)
	}
}

func (l *liveness) setDown(name string, down bool) {
	if l.down[name] == down {
		return
	}
	if l.down[name] = down; !down {
		delete(l.down, name)
	}
	l.downVersion++
}

func (l *liveness) verdict(name string) verdict {
	m, listed := l.members[name]
	switch {
	case !listed && !l.synced && !l.down[name]:
		return unknown
	case !listed, m.Status == client.MemberLeft:
		return gone
	case m.Status != client.MemberFailed:
		return alive
	case l.down[name]:
		return failed
	}
	return unreachable
}

// presumedAliveOutput is the output of the membership check of a node that is presumed alive. Clients
// have no other sign of that state, so it must not change.
const presumedAliveOutput = "The node is presumed alive: the node that answered has no stable contact with its cluster."

// PresumedAlive reports whether the node of an instance has not answered, and passes only because the
// node that has returned the instance may be cut off.
func PresumedAlive(i client.ServiceInstance) bool {
	return len(i.Node.Checks) > 0 && i.Node.Checks[0].Output == presumedAliveOutput
}

// nodeOf describes a member that is not gone. own is the record with its own checks, or nil.
func nodeOf(m Member, v verdict, own *record) client.ServiceNode {
	membership := client.CheckResult{ID: membershipCheck, Name: "Membership", Type: client.CheckTypeMembership, Status: client.CheckPassing, Output: "The node is alive."}
	switch v {
	case failed:
		membership.Status, membership.Output = client.CheckCritical, "The node has failed or is unreachable."
	case unreachable, unknown:
		membership.Output = presumedAliveOutput
	}
	n := client.ServiceNode{Name: m.Name, Address: m.Address, Zone: m.Zone, Checks: []client.CheckResult{membership}}
	if own != nil {
		n.Checks, n.Meta = append(n.Checks, own.Checks...), own.Service.Meta
	}
	n.Status = worst(client.CheckPassing, n.Checks)
	return n
}
