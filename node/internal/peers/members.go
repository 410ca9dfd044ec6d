package peers

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/holdings"
)

// Alive reports whether a member has neither left nor been declared failed. A suspect
// member counts as alive.
func Alive(m mesh.Member) bool { return m.Status == mesh.StatusAlive || m.Status == mesh.StatusSuspect }

// Others returns the other meshkv nodes that have not left, including failed ones.
func (d *Directory) Others() []mesh.Member {
	return slices.DeleteFunc(d.cfg.Members(), func(m mesh.Member) bool {
		return m.Name == d.cfg.Name || m.Inc == 0 || m.Status == mesh.StatusLeft
	})
}

// Remembers reports whether the directory has an entry of another node that has not left and
// was not reaped. Unlike the member list, these entries survive a restart.
func (d *Directory) Remembers() (others bool) {
	d.cfg.Keyspace.EachCell(func(name string, _ []byte, owner crdt.OwnerState) {
		others = others || name != d.cfg.Name && owner != crdt.OwnerClosed
	})
	return others
}

// LiveCount returns the number of live nodes, including this one.
func (d *Directory) LiveCount() int {
	count := 1
	for _, m := range d.Others() {
		if Alive(m) {
			count++
		}
	}
	return count
}

// Servers returns the names of the other live servers.
func (d *Directory) Servers() (names []string) {
	for _, m := range d.cfg.Members() {
		if m.Name != d.cfg.Name && slices.Contains(m.Roles, ServerRole) && Alive(m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// Holders returns the other nodes that replicate a keyspace, including failed nodes.
// The keyspace may be eventual, strong, or a mirror (the read-only replica of a strong
// keyspace).
func (d *Directory) Holders(keyspace string) []mesh.Member {
	if holders, ok := d.cfg.StrongHolders(keyspace); ok {
		return holders
	}
	return d.ConfiguredHolders(keyspace)
}

// ConfiguredHolders returns the other nodes that are configured to replicate a keyspace
// of that name, including failed nodes. For a linked peer, the keyspaces that it
// announced over the link take precedence over its directory record, which may be
// stale.
func (d *Directory) ConfiguredHolders(keyspace string) []mesh.Member {
	announced := d.announced(keyspace)
	return slices.DeleteFunc(d.Others(), func(m mesh.Member) bool {
		holds, known := announced[m.Name]
		if !known {
			r, registered := d.records.Load(m.Name)
			holds = holdings.IsSystem(keyspace) || registered && r.Holds(keyspace)
		}
		return !holds
	})
}

// MayHold reports whether the named node might replicate the keyspace. It returns true
// for a node that has no directory record and has not announced its keyspaces over a
// link.
func (d *Directory) MayHold(keyspace, name string) bool {
	if holdings.IsSystem(keyspace) {
		return true
	}
	for _, p := range d.cfg.Links.All() {
		if i := p.Interest(); i != nil && p.Name() == name {
			return i.Wants(keyspace)
		}
	}
	r, known := d.records.Load(name)
	return !known || r.Holds(keyspace)
}

// announced returns an entry for each linked peer that has announced which keyspaces it
// replicates. The key is the peer's name, and the value is true if the announcement
// includes this keyspace.
func (d *Directory) announced(keyspace string) map[string]bool {
	announced := make(map[string]bool)
	for _, p := range d.cfg.Links.All() {
		if i := p.Interest(); i != nil {
			announced[p.Name()] = i.Wants(keyspace)
		}
	}
	return announced
}
