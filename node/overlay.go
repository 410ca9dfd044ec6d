package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// A table is who takes part in one keyspace, and which of them are this node's
// neighbours there.
type table struct {
	members []string // alive, ascending, this node among them if it takes part
	links   overlay.Links
}

func newTable(self string, members []overlay.Member, zones *overlay.Zones) table {
	t := table{links: zones.Links(self, everybody)}
	for _, m := range members {
		t.members = append(t.members, m.Name)
	}
	slices.Sort(t.members)
	return t
}

// everybody is the view of an overlay in which all members are seen.
func everybody(string) bool { return true }

// neighbours are the peers to which the table wants links.
func (t table) neighbours() []string {
	return slices.Concat(t.links.Direct, t.links.Tree, t.links.Bridge, t.links.Reserve)
}

// role of a link to peer in the table's keyspace.
func (t table) role(peer string) gossip.Role {
	among := func(names []string) bool {
		_, found := slices.BinarySearch(names, peer)
		return found
	}
	switch {
	case t.links.Complete || among(t.links.Direct):
		return gossip.RoleDirect
	case among(t.links.Tree):
		return gossip.RoleTree
	case among(t.links.Bridge):
		return gossip.RoleBridge
	case among(t.links.Reserve):
		return gossip.RoleReserve
	}
	return gossip.RoleQuiet
}

// A fabric is the tables of all keyspaces, as last computed: immutable.
type fabric struct {
	everybody table // of the keyspaces that every node holds, and of those not listed
	keyspaces map[string]table
}

func (f *fabric) of(keyspace string) table {
	if t, ok := f.keyspaces[keyspace]; ok {
		return t
	}
	return f.everybody
}

// weaver keeps the fabric up to date.
type weaver struct {
	self      overlay.Member
	spaces    *spaces
	directory *directory
	mesh      *mesh.Mesh

	current atomic.Pointer[fabric]
	kicks   chan struct{} // of capacity 1
	woven   atomic.Int64  // computations
}

func newWeaver(self overlay.Member, spaces *spaces, directory *directory) *weaver {
	w := &weaver{self: self, spaces: spaces, directory: directory, kicks: make(chan struct{}, 1)}
	w.current.Store(&fabric{everybody: table{links: overlay.Links{Complete: true}}})
	return w
}

// kick asks for a new computation.
func (w *weaver) kick() { signal(w.kicks) }

// role of a link to peer in a keyspace.
func (w *weaver) role(keyspace, peer string) gossip.Role {
	return w.current.Load().of(keyspace).role(peer)
}

// members are the nodes that are alive and hold a keyspace; empty if that is not
// known. It is Holders of keyspace.Env.
func (w *weaver) members(keyspace string) []string {
	f := w.current.Load()
	if isSystem(keyspace) {
		return f.everybody.members
	}
	return f.keyspaces[keyspace].members
}

// run computes the overlays anew when something has changed, tells the
// keyspaces what each link is for, and the mesh which links are wanted.
func (w *weaver) run(ctx context.Context) {
	delay := time.NewTimer(0)
	defer delay.Stop()
	waiting := true
	var pace weavePace
	again := time.NewTicker(partnerEvery)
	defer again.Stop()
	var with partner
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.kicks:
			if !waiting {
				waiting = true
				delay.Reset(pace.next(time.Now()))
			}
		case <-again.C:
			with.due = true
			w.kick()
		case due := <-delay.C:
			waiting = false
			pace.ended(due, time.Now())
			w.weave(&with)
		}
	}
}

// weave does one computation.
func (w *weaver) weave(with *partner) {
	self := w.self
	all := []overlay.Member{self}
	zoneOf := map[string]string{}
	for _, other := range w.directory.others() {
		if lives(other) {
			all = append(all, overlay.Member{Name: other.Name, Zone: other.Zone})
			zoneOf[other.Name] = other.Zone
		}
	}
	bridged := w.mesh.Level() >= 1 // the released program passes nothing on in small clusters
	zones := overlay.NewZones(all, bridged)
	f := &fabric{everybody: newTable(self.Name, all, zones), keyspaces: make(map[string]table)}
	wanted := f.everybody.neighbours()
	for _, h := range w.spaces.all() {
		if isSystem(h.id.Name) {
			continue
		}
		members := []overlay.Member{self}
		for _, other := range w.directory.holders(h.id.Name) {
			if zone, alive := zoneOf[other.Name]; alive {
				members = append(members, overlay.Member{Name: other.Name, Zone: zone})
			}
		}
		t := f.everybody
		if len(members) < len(all) {
			t = newTable(self.Name, members, overlay.NewZones(members, bridged))
			wanted = append(wanted, t.neighbours()...)
		}
		f.keyspaces[h.id.Name] = t
	}
	if name := with.among(zones, self.Name, zoneOf); name != "" {
		wanted = append(wanted, name)
	}
	w.current.Store(f)
	w.woven.Add(1)
	slices.Sort(wanted)
	w.mesh.Want(slices.Compact(wanted))

	now := w.spaces.n.cfg.now()
	w.spaces.mu.Lock()
	defer w.spaces.mu.Unlock()
	for _, p := range w.spaces.allPeers() {
		zone, known := zoneOf[p.link.Peer.Name] // a link may be there before membership tells the zone
		for name, up := range p.up {
			if near := zone == self.Zone; known && near != up.near {
				up.near = near
				p.up[name] = up
				up.h.ks.SetNear(p.id, near)
			}
			if role := f.of(name).role(p.link.Peer.Name); role != up.role {
				up.role = role
				p.up[name] = up
				up.h.ks.SetRole(now, p.id, role)
			}
		}
	}
}
