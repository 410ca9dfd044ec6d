package consulmove

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/trust"
)

// checkPermissions refuses a move that would give a client access to a key under the prefix,
// whether or not that key exists yet. In a move to the eventual keyspace (over), it also refuses if
// a client would lose access, because a mounted key requires permissions in both keyspaces.
func (m *move) checkPermissions(over bool) error {
	for _, name := range slices.Sorted(maps.Keys(m.Clients)) {
		grants := m.Clients[name]
		for _, k := range m.boundaries(grants) {
			for _, right := range [...]trust.Right{trust.Read, trust.Write} {
				inStrong, inEventual := grants.AllowKey(right, m.mount.Strong, k.strong), grants.AllowKey(right, m.mount.Keyspace, k.eventual)
				if inStrong == inEventual || inEventual && !over {
					continue
				}
				has, lacks := m.mount.Strong+"/"+k.strong, m.mount.Keyspace+"/"+k.eventual
				if inEventual {
					has, lacks = lacks, has
				}
				return fmt.Errorf("%w: cannot move the Consul prefix %q: the client %s may %s %q, but not %q; give it both permissions or neither, with 'meshkv token'",
					client.ErrConflict, m.mount.Prefix, name, right, has, lacks)
			}
		}
	}
	return nil
}

// A keyNames holds the names of one Consul key in the two keyspaces.
type keyNames struct{ strong, eventual string }

// boundaries returns the keys at which the prefix or one of the grants starts. Any other key has
// the permissions of the longest of these that it starts with, so comparing them compares all keys.
func (m *move) boundaries(grants trust.Grants) []keyNames {
	prefix := m.mount.Prefix
	keys := []keyNames{{prefix, ""}, {prefix, m.mount.Stored(prefix)}}
	add := func(name string) {
		if !strings.HasPrefix(name, consulmount.Reserved) { // no Consul key has such a name
			keys = append(keys, keyNames{prefix + name, name})
		}
	}
	for _, g := range grants {
		add(g.Prefix)
		add(strings.TrimPrefix(g.Prefix, prefix))
	}
	return keys
}
