package peers

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
)

// A View is what this node knew about the members of its cluster at one moment. It is immutable,
// and callers must not modify the slices that it shares with them.
type View struct {
	// All lists the members by name. It includes this node and the unmonitored members.
	All []*Member
	// Monitored lists the elements of All that the mesh lists.
	Monitored []*Member

	level     int
	synced    bool // the directory has completed its initial sync
	placement placement
	started   time.Time
	outdated  chan struct{}
}

// A placement maps each strong keyspace to the sorted names of the servers with a Raft replica.
type placement map[string][]string

// Outdated returns a channel that is closed when a newer view exists.
func (v *View) Outdated() <-chan struct{} { return v.outdated }

// An Event is the change of one member between two views.
type Event struct {
	Old *Member // nil if the member is new
	New *Member // nil if the member has been forgotten
}

// ChangesSince yields an event for each member that differs between old and v. A nil old is an
// empty view. A consumer that falls behind thus skips intermediate states, and needs no queue:
//
//	var seen *View
//	for {
//		view := directory.View()
//		for ev := range view.ChangesSince(seen) { ... }
//		seen = view
//		<-view.Outdated()
//	}
func (v *View) ChangesSince(old *View) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		var before []*Member
		if old != nil {
			before = old.All
		}
		for after := v.All; len(before)+len(after) > 0; {
			var ev Event
			if len(after) == 0 || len(before) > 0 && before[0].Name <= after[0].Name {
				ev.Old, before = before[0], before[1:]
			}
			if len(after) > 0 && (ev.Old == nil || ev.Old.Name == after[0].Name) {
				ev.New, after = after[0], after[1:]
			}
			if ev.Old != ev.New && !yield(ev) {
				return
			}
		}
	}
}

// Verdict returns the member as the mesh now reports it, if that has changed. The status is
// mesh.StatusReaped if the mesh no longer lists the member.
func (ev Event) Verdict() (_ *Member, changed bool) {
	was, is := ev.Old != nil && !ev.Old.Unmonitored, ev.New != nil && !ev.New.Unmonitored
	switch {
	case was && !is:
		reaped := *ev.Old
		reaped.Status = mesh.StatusReaped
		return &reaped, true
	case was:
		return ev.New, !ev.New.sameVerdict(ev.Old)
	}
	return ev.New, is
}

// Member returns the named member. For an unknown name, it returns an unmonitored member about
// which nothing else is known.
func (v *View) Member(name string) *Member {
	if m := v.find(name); m != nil {
		return m
	}
	return &Member{Name: name, Unmonitored: true, Since: v.started, levelUnknown: true}
}

// Has reports whether the mesh, the directory or a link knows the named node.
func (v *View) Has(name string) bool { return v.find(name) != nil }

func (v *View) find(name string) *Member {
	i, ok := slices.BinarySearchFunc(v.All, name, func(m *Member, name string) int { return cmp.Compare(m.Name, name) })
	if !ok {
		return nil
	}
	return v.All[i]
}

// reportDelay is how long SWIM may take to report a new live member whose directory entry has arrived.
const reportDelay = 2 * time.Second

// Listed returns the members to show to a user. In addition to the monitored members, these are
// the members that only the directory knows, such as those that failed just before this node
// started. Their status is unknown until the mesh lists them, so Listed returns them as suspect.
// That applies even to a member with a link: through an MTU black hole, the handshake succeeds,
// but the exchange of member lists never completes.
func (v *View) Listed(now time.Time) []*Member {
	if len(v.Monitored) == len(v.All) {
		return v.All
	}
	listed := make([]*Member, 0, len(v.All))
	for _, m := range v.All {
		if !m.Unmonitored {
			listed = append(listed, m)
		} else if unheard := !m.Self && !m.SeenAlive && m.registered(); unheard && now.Sub(m.Since) >= reportDelay {
			suspect := *m
			suspect.Status = mesh.StatusSuspect
			listed = append(listed, &suspect)
		}
	}
	return listed
}

// Synced reports whether the directory has completed its initial sync. Until then, the view may
// lack members.
func (v *View) Synced() bool { return v.synced }

// Departed reports whether the named node is known to have left or to have been reaped. SWIM does
// not list a node that left before this node started, but a synced directory has no entry for it.
func (v *View) Departed(name string) bool {
	if m := v.find(name); m != nil {
		return m.Left()
	}
	return v.synced
}

// Remembers reports whether the directory has an entry of another node that has not left and
// was not reaped. Unlike the mesh's member list, these entries survive a restart.
func (v *View) Remembers() bool {
	return slices.ContainsFunc(v.All, func(m *Member) bool { return !m.Self && m.registered() })
}

// Entries yields the node name and the record of each directory entry whose incarnation has
// not ended.
func (v *View) Entries(yield func(string, *Record) bool) {
	for _, m := range v.All {
		for _, e := range m.entries {
			if !e.closed && !yield(m.Name, e.record) {
				return
			}
		}
	}
}

// Others returns the other members that belong to the cluster, including failed ones.
func (v *View) Others() []*Member { return v.others(func(*Member) bool { return true }) }

func (v *View) others(keep func(*Member) bool) (members []*Member) {
	for _, m := range v.Monitored {
		if !m.Self && m.Belongs() && keep(m) {
			members = append(members, m)
		}
	}
	return members
}

// LiveCount returns the number of live nodes, including this one.
func (v *View) LiveCount() int { return 1 + len(v.others((*Member).Alive)) }

// Servers returns the names of the other live servers.
func (v *View) Servers() (names []string) {
	for _, m := range v.others(func(m *Member) bool { return m.IsServer() && m.Alive() }) {
		names = append(names, m.Name)
	}
	return names
}

// KnownServers returns the sorted names of the other servers, whether or not they are alive. A
// server that has left or was reaped counts for as long as it holds a Raft replica.
func (v *View) KnownServers() (names []string) {
	for _, m := range v.All {
		if !m.Self && m.IsServer() && !m.Left() {
			names = append(names, m.Name)
		}
	}
	for _, servers := range v.placement {
		for _, name := range servers {
			if !slices.Contains(names, name) && !v.Member(name).Self {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names
}

// IsStrong reports whether the placement table has a keyspace of that name.
func (v *View) IsStrong(name string) bool {
	_, strong := v.placement[name]
	return strong
}

// Holders returns the other members that replicate a keyspace, including failed ones. The
// keyspace may be eventual, strong, or a mirror (the read-only replica of a strong keyspace).
func (v *View) Holders(name string) []*Member {
	if base, ok := strings.CutSuffix(name, keyspace.MirrorSuffix); ok {
		return v.mirrorHolders(base)
	}
	if v.IsStrong(name) {
		return v.RaftHolders(name)
	}
	return v.ConfiguredHolders(name)
}

// ConfiguredHolders returns the other members that are configured to replicate a keyspace of
// that name, including failed ones.
func (v *View) ConfiguredHolders(name string) []*Member {
	return v.others(func(m *Member) bool { return m.Holds(name) })
}

// PossibleHolders returns the other members that may have writes to an eventual keyspace which this node
// lacks. Unlike ConfiguredHolders, it includes a member that has been down since this node's start, of which
// only a directory entry is known, and a member whose keyspaces are unknown.
func (v *View) PossibleHolders(name string) (members []*Member) {
	for _, m := range v.All {
		registered := slices.ContainsFunc(m.entries, func(e entry) bool { return !e.closed })
		known := m.Belongs() || registered && !m.Left()
		if !m.Self && known && m.MayHold(name) {
			members = append(members, m)
		}
	}
	return members
}

// RaftHolders returns the other members with a Raft replica of a keyspace, including failed ones.
func (v *View) RaftHolders(name string) (holders []*Member) {
	for _, server := range v.placement[name] {
		if m := v.Member(server); !m.Self && m.Belongs() {
			holders = append(holders, m)
		}
	}
	return holders
}

// Readers returns the other members that need a mirror of a strong keyspace.
func (v *View) Readers(name string) []*Member {
	return v.others(func(m *Member) bool { return v.reads(m, name) })
}

// reads reports whether m is configured to replicate a strong keyspace, but has no Raft replica.
func (v *View) reads(m *Member, name string) bool {
	return m.Holds(name) && !slices.Contains(v.placement[name], m.Name)
}

// mirrorHolders returns the other members that hold, or should hold, the mirror of a strong
// keyspace. The servers hold it only if some node, which may be this one, reads it.
func (v *View) mirrorHolders(name string) []*Member {
	needed := func(m *Member) bool { return m.Belongs() && v.reads(m, name) }
	if !v.IsStrong(name) || !slices.ContainsFunc(v.Monitored, needed) {
		return nil
	}
	return append(v.Readers(name), v.RaftHolders(name)...)
}

// Registered returns the sorted names of the members for which [Member.CountsForAcks] is true.
func (v *View) Registered(keyspace string) (names []string) {
	for _, m := range v.All {
		if m.CountsForAcks(keyspace) {
			names = append(names, m.Name)
		}
	}
	return names
}

// Acknowledgers returns the sorted names of the members that count toward a write concern. Other
// disposable members do not, unless the keyspace has no permanent replica. A write thus never
// waits for a node that has vanished, and is not confirmed by copies that may vanish with it.
func (v *View) Acknowledgers(keyspace string) []string {
	names := v.Registered(keyspace)
	if !slices.ContainsFunc(names, func(name string) bool { return !v.find(name).Disposable() }) {
		return names
	}
	return slices.DeleteFunc(names, func(name string) bool {
		m := v.find(name)
		return m.Disposable() && !m.Self
	})
}

// Level returns the highest protocol level that all members of the cluster support. Failed members
// count, because they may come back. The arguments name further nodes that the caller knows to
// exist. Level returns 0 while the level of one of them is unknown.
func (v *View) Level(names ...string) int {
	level := v.level
	for _, name := range names {
		switch m := v.Member(name); {
		case m.levelUnknown:
			return 0
		case !m.Left():
			level = min(level, m.Level)
		}
	}
	return level
}

// lowestLevel implements Level without arguments.
func lowestLevel(members []*Member) int {
	level := protocol.Latest
	for _, m := range members {
		if m.Belongs() {
			level = min(level, m.Level)
		}
		if m.link.inc != 0 {
			level = min(level, m.link.level)
		}
	}
	return level
}
