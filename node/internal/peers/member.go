package peers

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/role"
	"github.com/meshkv/meshkv/node/holdings"
)

// A Member is everything that this node knows about one node of the cluster. It is immutable,
// and consecutive views share it until something about the node changes.
type Member struct {
	Name    string
	Addr    string // mesh address
	APIAddr string
	Zone    string
	Roles   []string // sorted
	Inc     crdt.Inc // 0 for a member that runs only serf, or whose start time is in the future
	Level   int      // protocol level
	Secured bool
	Self    bool // the member is this node

	// Status is the mesh's verdict. Use the methods below, which name the rules for interpreting it.
	Status mesh.Status
	// Stopped means that the process has announced a clean stop. The member is suspect at first,
	// and so keeps the grace period of one that has crashed.
	Stopped bool
	// Isolated means that the member has failed although it answers pings: it has no link to any member.
	Isolated bool
	// Unmonitored means that the mesh does not list the member, which therefore counts as failed.
	// SWIM does not report the members that failed before this node started, and may report a new
	// member only after its directory entry or its link has arrived.
	Unmonitored bool
	// Since is when this node first saw the current result of Alive.
	Since time.Time
	// PreviousSince is the value of Since before the last change of Alive, or zero.
	PreviousSince time.Time
	// SeenAlive is true if the member has been alive at some time since this node started.
	SeenAlive bool
	// Record is the member's latest directory record, or nil if none has arrived. It outlasts its
	// entry, because a restarting member briefly has none.
	Record *Record

	entries      []entry
	link         linkFacts          // zero if there is no link
	lastInterest *holdings.Interest // kept from an earlier link, until a record arrives
	levelUnknown bool
}

// linkFacts is what a member has stated on its link.
type linkFacts struct {
	inc      crdt.Inc
	level    int
	interest *holdings.Interest // nil before the first announcement
}

// Alive reports whether the member has neither left nor been declared failed. A suspect
// member counts as alive.
func (m *Member) Alive() bool { return m.Status == mesh.StatusAlive || m.Status == mesh.StatusSuspect }

// Responsive reports whether the member is alive or isolated. An isolated member may still answer a
// request, as it does through an MTU black hole if the request and the reply are small.
func (m *Member) Responsive() bool { return m.Alive() || m.Isolated }

// Healthy reports whether the member is alive and not suspect.
func (m *Member) Healthy() bool { return m.Status == mesh.StatusAlive }

// Failed reports whether the member is down or unreachable. It may come back.
func (m *Member) Failed() bool { return m.Status == mesh.StatusFailed }

// Left reports whether the member has left the cluster, or was removed by an operator.
func (m *Member) Left() bool { return m.Status == mesh.StatusLeft }

// Belongs reports whether the mesh lists the member as a meshkv node that has not left. A failed
// member belongs to the cluster until it is reaped.
func (m *Member) Belongs() bool { return !m.Unmonitored && m.Inc != 0 && !m.Left() }

// IsServer reports whether the member can host replicas of strong keyspaces.
func (m *Member) IsServer() bool { return slices.Contains(m.Roles, ServerRole) }

// Disposable reports whether the member may vanish at any time; see [Reaper].
func (m *Member) Disposable() bool { return role.IsDisposable(m.Roles) }

// ClientStatus returns the status that the API reports.
func (m *Member) ClientStatus() client.MemberStatus {
	switch m.Status {
	case mesh.StatusAlive:
		return client.MemberAlive
	case mesh.StatusSuspect:
		return client.MemberSuspect
	case mesh.StatusLeft:
		return client.MemberLeft
	}
	return client.MemberFailed
}

// Holds reports whether the member is known to be configured to replicate a keyspace. What the
// member has announced on its link takes precedence over its records, which may be stale.
func (m *Member) Holds(keyspace string) bool {
	switch {
	case holdings.IsSystem(keyspace):
		return true
	case m.link.interest != nil:
		return m.link.interest.Wants(keyspace)
	case m.Record == nil:
		return m.lastInterest != nil && m.lastInterest.Wants(keyspace)
	}
	// If the entries of two incarnations disagree, an extra replica only makes a write wait longer,
	// whereas a missing one would let the write be acknowledged too early.
	return m.Record.Holds(keyspace) || slices.ContainsFunc(m.entries, func(e entry) bool { return !e.closed && e.record.Holds(keyspace) })
}

// MayHold is like Holds, but also true if the member's keyspaces are unknown.
func (m *Member) MayHold(keyspace string) bool { return !m.described() || m.Holds(keyspace) }

// CountsForAcks reports whether a write to the keyspace may have to wait for the member's
// acknowledgement; see [View.Acknowledgers]. Unlike Belongs, it is also true for an unmonitored member.
func (m *Member) CountsForAcks(keyspace string) bool {
	return m.Self || m.described() && !m.Left() && m.Holds(keyspace)
}

// described reports whether the member has stated which keyspaces it replicates.
func (m *Member) described() bool { return m.Record != nil || m.lastInterest != nil }

// Incarnations returns the incarnations under which the member has a directory entry.
func (m *Member) Incarnations() (incs []crdt.Inc) {
	for _, e := range m.entries {
		if inc := e.record.Incarnation(); inc != 0 {
			incs = append(incs, inc)
		}
	}
	return incs
}

// Supersedes reports whether the mesh lists a successor of inc, an incarnation of this member.
// The successor has a later incarnation, unless the node lost its disk and its clock went back.
// An earlier incarnation therefore counts too, if it is healthy and has a directory entry.
// Without the entry, it is the predecessor of inc, and SWIM has yet to report the change.
func (m *Member) Supersedes(inc crdt.Inc) bool {
	if m.Unmonitored || m.Inc == inc {
		return false
	}
	return m.Inc > inc || m.Healthy() && slices.Contains(m.Incarnations(), m.Inc)
}

// registered reports whether the member has a directory entry of an incarnation that has not ended.
func (m *Member) registered() bool {
	return slices.ContainsFunc(m.entries, func(e entry) bool { return !e.closed })
}
