package consulmove

import (
	"github.com/meshkv/meshkv/trust"
)

// checkPermissions refuses to move a Consul key if that would give a client access to it. In a
// move to the eventual keyspace (over), it also refuses if a client would lose access, because a
// mounted key requires permissions in both keyspaces.
func (m *move) checkPermissions(key string, over bool) error {
	stored := m.mount.Stored(key)
	for name, grants := range m.Clients {
		for _, p := range [...]struct {
			right trust.Right
			verb  string
		}{{trust.Read, "read"}, {trust.Write, "write"}} {
			inStrong, inEventual := grants.AllowKey(p.right, m.mount.Strong, key), grants.AllowKey(p.right, m.mount.Keyspace, stored)
			if inStrong == inEventual || inEventual && !over {
				continue
			}
			has, lacks := m.mount.Strong+"/"+key, m.mount.Keyspace+"/"+stored
			if inEventual {
				has, lacks = lacks, has
			}
			return refusal(key, "the client %s may %s %q, but not %q; give it both permissions or neither, with 'meshkv token'", name, p.verb, has, lacks)
		}
	}
	return nil
}
