package peers

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// Alive reports whether a member has neither left nor been declared failed. A suspect
// member counts as alive.
func Alive(m mesh.Member) bool { return m.Status == mesh.StatusAlive || m.Status == mesh.StatusSuspect }

// Others returns the other meshkv nodes that have not left, including failed ones.
func (d *Directory) Others() []mesh.Member {
	return slices.DeleteFunc(d.cfg.Members(), func(m mesh.Member) bool { return !d.isOther(m) })
}

// Other returns the named member if Others includes it.
func (d *Directory) Other(name string) (mesh.Member, bool) {
	m, ok := d.cfg.Member(name)
	return m, ok && d.isOther(m)
}

func (d *Directory) isOther(m mesh.Member) bool {
	return m.Name != d.cfg.Name && m.Inc != 0 && m.Status != mesh.StatusLeft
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
			holds = d.recordHolds(m.Name, keyspace)
		}
		return !holds
	})
}

// recordHolds reports whether the named node replicates the keyspace according to its record.
func (d *Directory) recordHolds(name, keyspace string) bool {
	r, registered := d.records.Load(name)
	return holdings.IsSystem(keyspace) || registered && r.Holds(keyspace)
}

// A holdersVersion summarizes all inputs of [Directory.Holders] except the member list.
type holdersVersion struct {
	records   uint64
	overrides string // the linked peers whose announcement contradicts their record
	servers   string
}

// holdersVersion returns the current version of a keyspace's holders. Its cost does not
// depend on the cluster's size.
func (d *Directory) holdersVersion(name string) holdersVersion {
	records := d.version.Load()
	name = strings.TrimSuffix(name, keyspace.MirrorSuffix)
	var overrides []string
	for peer, holds := range d.announced(name) {
		if holds != d.recordHolds(peer, name) {
			overrides = append(overrides, peer)
		}
	}
	slices.Sort(overrides)
	return holdersVersion{records, strings.Join(overrides, " "), strings.Join(d.cfg.StrongServers(name), " ")}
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
