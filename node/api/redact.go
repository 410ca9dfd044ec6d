package api

import (
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

// canSee reports whether the principal may see the metadata of a keyspace, such as its
// name and size.
func (s *permissions) canSee(keyspace string) bool {
	return s.all || s.peer != 0 || s.grants.Allow(trust.Read, keyspace, trust.Whole) || s.isAdmin()
}

// isAdmin reports whether the principal has admin permission on the whole cluster.
func (s *permissions) isAdmin() bool {
	return s.all || s.peer != 0 || s.grants.Allow(trust.Admin, clusterScope, trust.Whole)
}

// redact removes from r the information that the principal may not see.
func (s *permissions) redact(r *client.Reply) {
	switch d := r.Document.(type) {
	case []client.KeyspaceInfo:
		r.Document = filter(d, func(k *client.KeyspaceInfo) bool { return s.canSee(k.Name) })
	case []client.Member:
		if s.peer == 0 && s.requireNodeMeta() != nil {
			d = slices.Clone(d)
			for i := range d {
				d[i].Meta = nil
			}
			r.Document = d
		}
	case client.StrongInfo:
		d.Beside = filter(d.Beside, func(name *string) bool { return s.canSee(*name) })
		r.Document = d
	case client.Health:
		if !s.isAdmin() {
			r.Document = redactHealth(d)
		}
	case client.Status:
		if s.isAdmin() {
			return
		}
		d.Keyspaces = filter(d.Keyspaces, func(k *client.KeyspaceStatus) bool { return s.canSee(k.Name) })
		for i := range d.Keyspaces {
			d.Keyspaces[i].Divergences = slices.Clone(d.Keyspaces[i].Divergences)
			for j := range d.Keyspaces[i].Divergences {
				d.Keyspaces[i].Divergences[j].Keys = nil
			}
		}
		d.Strong = filter(d.Strong, func(k *client.StrongStatus) bool { return s.canSee(k.Name) })
		d.NotReady, d.Warnings, d.Diagnosis, d.Health = nil, nil, nil, nil // these hold free text, which may name keyspaces that the client may not see
		r.Document = d
	}
}

// filter returns a copy of all with only the elements for which keep returns true.
func filter[T any](all []T, keep func(*T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(&v) })
}
