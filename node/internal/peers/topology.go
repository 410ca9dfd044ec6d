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
	t.current.Store(&snapshot{cluster: neighborhood{links: overlay.Links{Complete: true}}})
	return t
}

// Invalidate schedules a new computation. It never blocks.
func (t *Topology) Invalidate() { wait.Notify(t.invalidated) }

// Computations returns how often the topology has been computed.
func (t *Topology) Computations() int64 { return t.computations.Load() }

// Role returns the role of the link to the named peer in a keyspace.
func (t *Topology) Role(keyspace, peer string) gossip.Role {
	s := t.current.Load()
	if n, ok := s.keyspaces[keyspace]; ok {
		return n.role(peer)
	}
	return s.cluster.role(peer)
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
			random.due = true
			t.Invalidate()
		case due := <-timer.C:
			scheduled = false
			delay.fired(due, time.Now())
			t.compute(m, dir, replicas, &random)
		}
	}
}

// compute builds and publishes a new snapshot.
func (t *Topology) compute(m *mesh.Mesh, dir *Directory, replicas Replicas, random *partner) {
	self := t.self
	all := []overlay.Member{self}
	zoneOf := map[string]string{}
	for _, other := range dir.Others() {
		if Alive(other) {
			all = append(all, overlay.Member{Name: other.Name, Zone: other.Zone})
			zoneOf[other.Name] = other.Zone
		}
	}
	bridged := m.Level() >= 1 // bridges between zones need nodes that relay writes, which protocol version 0 does not do in small clusters
	zones := overlay.NewZones(all, bridged)
	s := &snapshot{cluster: newNeighborhood(self.Name, all, zones), keyspaces: make(map[string]neighborhood)}
	wanted := s.cluster.neighbors()
	for _, name := range replicas.Names() {
		if holdings.IsSystem(name) {
			continue
		}
		members := []overlay.Member{self}
		for _, other := range dir.Holders(name) {
			if zone, alive := zoneOf[other.Name]; alive {
				members = append(members, overlay.Member{Name: other.Name, Zone: zone})
			}
		}
		n := s.cluster
		if len(members) < len(all) {
			n = newNeighborhood(self.Name, members, overlay.NewZones(members, bridged))
			wanted = append(wanted, n.neighbors()...)
		}
		s.keyspaces[name] = n
	}
	if name := random.current(zones, self.Name, zoneOf); name != "" {
		wanted = append(wanted, name)
	}
	t.current.Store(s)
	t.computations.Add(1)
	slices.Sort(wanted)
	m.Want(slices.Compact(wanted))
	replicas.ApplyTopology(zoneOf)
}
