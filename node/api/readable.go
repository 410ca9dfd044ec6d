package api

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/trust"
)

// ReadablePrefixes returns the key prefixes of a keyspace that the client bound to s (see
// [Server.For]) may read. They are sorted and do not overlap; the empty prefix means all
// keys. An endpoint uses them to narrow a listing that would otherwise be denied.
func (s *Server) ReadablePrefixes(keyspace string) []string {
	if s.guard == nil {
		return []string{""}
	}
	p := s.guard.principal.permissions()
	if p.all {
		return []string{""}
	}
	var granted, distinct []string
	for _, g := range p.grants {
		if g.Allows(trust.Read, keyspace, trust.Prefix(g.Prefix)) {
			granted = append(granted, g.Prefix)
		}
	}
	slices.Sort(granted)
	for _, prefix := range granted {
		if n := len(distinct); n == 0 || !strings.HasPrefix(prefix, distinct[n-1]) {
			distinct = append(distinct, prefix)
		}
	}
	return distinct
}
