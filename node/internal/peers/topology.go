package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
)

// Replicas is the set of local replicas for which the topology is computed.
type Replicas interface {
	// Names returns the names of the keyspaces that have a local replica.
	Names() []string
	// ApplyTopology is called after each computation, so that the replicas can update
	// the roles of their links. zones maps each other live node to its zone.
	ApplyTopology(zones map[string]string)
}

// A Topology holds a node's current neighbors, for the cluster and for each keyspace.
// It is safe for concurrent use.
type Topology struct {
	self         overlay.Member
	started      time.Time
	current      atomic.Pointer[snapshot]
	invalidated  chan struct{} // capacity 1
	computations atomic.Int64
}

// NewTopology returns the topology of the named node. Until Run has computed the
// neighbors for the first time, every link has the role gossip.RoleDirect.
func NewTopology(name, zone string) *Topology {
	t := &Topology{self: overlay.Member{Name: name, Zone: zone}, started: time.Now(), invalidated: make(chan struct{}, 1)}
	t.current.Store(&snapshot{layout: &layout{cluster: neighborhood{links: overlay.Links{Complete: true}}}})
	return t
}

// Invalidate schedules a new computation. It never blocks.
func (t *Topology) Invalidate() { wait.Notify(t.invalidated) }

// Computations returns how often the topology has been computed.
func (t *Topology) Computations() int64 { return t.computations.Load() }

// Role returns the role of the link to the named peer in a keyspace.
func (t *Topology) Role(keyspace, peer string) gossip.Role {
	s := t.current.Load()
	n, ok := s.keyspaces[keyspace]
	if !ok {
		n, keyspace = s.cluster, ""
	}
	if role := roleOf(n.links, peer); role != gossip.RoleQuiet {
		return role
	}
	role := roleOf(s.substitutes[keyspace], peer)
	if role == gossip.RoleQuiet && (s.pushesToAll || inSorted(s.interim, peer)) {
		return gossip.RoleTree
	}
	return role
}

// Members returns the sorted names of the live nodes that replicate a keyspace, or
// nothing if they are not known yet. It implements keyspace.Env.Holders.
func (t *Topology) Members(keyspace string) []string {
	s := t.current.Load()
	if holdings.IsSystem(keyspace) {
		return s.cluster.members
	}
	return s.keyspaces[keyspace].members
}

// Children returns the neighbors to which this node forwards the first ops of a writer. The result
// ok is false if this node's links do not match the tree. While members change, nodes may compute different
// trees, and those that are left out request the ops. It implements keyspace.Env.Children.
func (t *Topology) Children(keyspace string, writer crdt.Inc) (names []string, ok bool) {
	s := t.current.Load()
	n, own := s.keyspaces[keyspace]
	if !own {
		n = s.cluster
	}
	if n.trees == nil || len(s.substitutes)+len(s.interim) > 0 {
		return nil, false
	}
	for _, m := range s.view.Monitored {
		if m.Inc == writer && inSorted(n.members, m.Name) {
			return n.trees.Children(m.Name), true
		}
	}
	return nil, false
}

// Run recomputes the topology after every Invalidate until ctx is done. It passes the
// wanted links to m, and notifies replicas of each result.
func (t *Topology) Run(ctx context.Context, m *mesh.Mesh, dir *Directory, replicas Replicas) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	scheduled := true
	var delay debouncer
	rotate := time.NewTicker(partnerEvery)
	defer rotate.Stop()
	var random partner
	var resume <-chan time.Time // nil unless links are postponed
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.invalidated:
			if !scheduled {
				scheduled = true
				timer.Reset(delay.next(time.Now()))
			}
		case <-rotate.C:
			random.due = !m.ShedsLoad() // a new link costs a handshake for each keyspace
			t.Invalidate()
		case <-resume:
			scheduled = true
			timer.Reset(0)
		case due := <-timer.C:
			scheduled, resume = false, nil
			delay.fired(due, time.Now())
			if s := t.compute(m, dir.View(), replicas, &random); s.postponed {
				resume = time.After(time.Until(s.cluster.since.Add(joinPause)))
			}
		}
	}
}

// A layout arranges the live members of the cluster. It is immutable.
type layout struct {
	live    []overlay.Member // sorted by name; includes this node
	bridged bool
	zoneOf  map[string]string // of the other live members
	zones   *overlay.Zones
	cluster neighborhood
}

// update returns the layout for a view, which is l if the live members are unchanged.
func (l *layout) update(self string, view *View) *layout {
	live := make([]overlay.Member, 0, len(view.Monitored))
	for _, m := range view.Monitored {
		if m.Self || m.Belongs() && m.Alive() {
			live = append(live, overlay.Member{Name: m.Name, Zone: m.Zone})
		}
	}
	bridged := view.Level() >= protocol.Bridges
	if bridged == l.bridged && slices.Equal(live, l.live) {
		return l
	}
	l = &layout{live: live, bridged: bridged, zoneOf: make(map[string]string, len(live)), zones: overlay.NewZones(live, bridged)}
	for _, m := range live {
		if m.Name != self {
			l.zoneOf[m.Name] = m.Zone
		}
	}
	l.cluster = newNeighborhood(self, live, l.zones)
	return l
}

// among returns the neighborhood of self among the live holders of a keyspace. It returns known,
// a neighborhood in the same layout, if that has the same members.
//
// The keyspaces of a new member, one of undescribed, become known later than the member itself.
// A keyspace that all other members hold keeps the cluster's links meanwhile, because links of its
// own would be obsolete at once.
func (l *layout) among(self overlay.Member, holders, undescribed []*Member, known neighborhood) neighborhood {
	holders = slices.DeleteFunc(holders, func(m *Member) bool { return !m.Alive() })
	if len(holders) == len(l.zoneOf) {
		return l.cluster
	}
	if unknown := without(undescribed, holders); len(holders)+len(unknown) == len(l.zoneOf) {
		n := l.cluster
		n.members, n.trees = slices.DeleteFunc(slices.Clone(n.members), func(name string) bool { return inSorted(unknown, name) }), nil
		return n
	}
	isNew := func(m *Member) bool { return !inSorted(known.members, m.Name) }
	if known.own && len(known.members) == 1+len(holders) && !slices.ContainsFunc(holders, isNew) {
		return known
	}
	members := append(make([]overlay.Member, 0, 1+len(holders)), self)
	for _, m := range holders {
		members = append(members, overlay.Member{Name: m.Name, Zone: m.Zone})
	}
	n := newNeighborhood(self.Name, members, overlay.NewZones(members, l.bridged))
	n.own = true
	return n
}

// without returns the names of the members that are not in excluded.
func without(members, excluded []*Member) (names []string) {
	for _, m := range members {
		if !slices.Contains(excluded, m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// compute builds and publishes a new snapshot. Most calls follow the opening or closing of
// a link, so it reuses every part of the previous snapshot whose inputs are unchanged.
func (t *Topology) compute(m *mesh.Mesh, view *View, replicas Replicas, random *partner) *snapshot {
	old := t.current.Load()
	s := &snapshot{layout: old.layout, view: view, keyspaces: make(map[string]neighborhood), substitutes: make(map[string]overlay.Links)}
	if view != old.view {
		s.layout = old.update(t.self.Name, view)
	}
	var wanted, own, unreliable []string
	if !m.ShedsLoad() { // more links would feed the overload
		unreliable = m.Unreliable()
	}
	want := func(keyspace string, n neighborhood) {
		wanted = append(wanted, neighbors(n.links)...)
		if substitutes, bypassed := n.bypass(t.self.Name, s.zones, unreliable); bypassed != nil {
			s.substitutes[keyspace] = substitutes
			wanted = slices.Concat(wanted, neighbors(substitutes), bypassed) // only a link shows that a bypassed member has recovered
		}
	}
	want("", s.cluster)
	undescribed := view.others(func(m *Member) bool { return m.Alive() && !m.described() })
	for _, name := range replicas.Names() {
		if holdings.IsSystem(name) {
			continue
		}
		n, known := old.keyspaces[name]
		if s.layout != old.layout {
			n = neighborhood{}
		}
		if !known || view != old.view {
			n = s.among(t.self, view.Holders(name), undescribed, n)
		}
		s.keyspaces[name] = n
		if want(name, n); n.own {
			own = append(own, neighbors(n.links)...)
		}
	}
	if wanted = sortedSet(wanted); time.Since(t.started) < startPeriod {
		wanted = append(s.useInterim(old, t.self.Name, wanted, m.ShedsLoad()), own...) // interim neighbors need not hold a keyspace with its own links
	}
	if name := random.current(s.zones, t.self.Name, s.zoneOf); name != "" {
		wanted = append(wanted, name)
	}
	t.current.Store(s)
	t.computations.Add(1)
	m.Want(wanted)
	replicas.ApplyTopology(s.zoneOf)
	return s
}
