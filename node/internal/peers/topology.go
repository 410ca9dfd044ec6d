package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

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
	current      atomic.Pointer[snapshot]
	invalidated  chan struct{} // capacity 1
	computations atomic.Int64
}

// NewTopology returns the topology of the named node. Until Run has computed the
// neighbors for the first time, every link has the role gossip.RoleDirect.
func NewTopology(name, zone string) *Topology {
	t := &Topology{self: overlay.Member{Name: name, Zone: zone}, invalidated: make(chan struct{}, 1)}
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
	return roleOf(s.substitutes[keyspace], peer)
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
		case due := <-timer.C:
			scheduled = false
			delay.fired(due, time.Now())
			t.compute(m, dir, replicas, &random)
		}
	}
}

// A layout arranges the live members of one member list. It is immutable.
type layout struct {
	list    *mesh.Snapshot
	bridged bool
	zoneOf  map[string]string // of the other live members
	zones   *overlay.Zones
	cluster neighborhood
}

func newLayout(self overlay.Member, list *mesh.Snapshot, bridged bool) *layout {
	l := &layout{list: list, bridged: bridged, zoneOf: make(map[string]string, len(list.Members))}
	all := append(make([]overlay.Member, 0, len(list.Members)), self)
	for _, other := range list.Members {
		if other.Name != self.Name && other.Inc != 0 && Alive(other) {
			all = append(all, overlay.Member{Name: other.Name, Zone: other.Zone})
			l.zoneOf[other.Name] = other.Zone
		}
	}
	l.zones = overlay.NewZones(all, bridged)
	l.cluster = newNeighborhood(self.Name, all, l.zones)
	return l
}

// among returns the neighborhood of self among the live holders of a keyspace.
func (l *layout) among(self overlay.Member, holders []mesh.Member) neighborhood {
	members := append(make([]overlay.Member, 0, 1+len(holders)), self)
	for _, other := range holders {
		if zone, alive := l.zoneOf[other.Name]; alive {
			members = append(members, overlay.Member{Name: other.Name, Zone: zone})
		}
	}
	if len(members) > len(l.zoneOf) {
		return l.cluster
	}
	return newNeighborhood(self.Name, members, overlay.NewZones(members, l.bridged))
}

// compute builds and publishes a new snapshot. Most calls follow the opening or closing of
// a link, so it reuses every part of the previous snapshot whose inputs are unchanged.
func (t *Topology) compute(m *mesh.Mesh, dir *Directory, replicas Replicas, random *partner) {
	old, list := t.current.Load(), m.Snapshot()
	bridged := m.Level() >= protocol.Bridges
	s := &snapshot{layout: old.layout, keyspaces: make(map[string]neighborhood), versions: make(map[string]holdersVersion), substitutes: make(map[string]overlay.Links)}
	if s.list != list || s.bridged != bridged {
		s.layout = newLayout(t.self, list, bridged)
	}
	var wanted, unreliable []string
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
	for _, name := range replicas.Names() {
		if holdings.IsSystem(name) {
			continue
		}
		s.versions[name] = dir.holdersVersion(name)
		n, known := old.keyspaces[name]
		if !known || s.layout != old.layout || s.versions[name] != old.versions[name] {
			n = s.among(t.self, dir.Holders(name))
		}
		s.keyspaces[name] = n
		want(name, n)
	}
	if name := random.current(s.zones, t.self.Name, s.zoneOf); name != "" {
		wanted = append(wanted, name)
	}
	t.current.Store(s)
	t.computations.Add(1)
	slices.Sort(wanted)
	m.Want(slices.Compact(wanted))
	replicas.ApplyTopology(s.zoneOf)
}
