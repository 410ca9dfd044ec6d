package api

import "github.com/meshkv/meshkv/trust"

// SharedWriter reports whether the client bound to s (see [Server.For]) may write every key of
// keyspace, and returns the name under which the history records its writes. Such clients with the
// same name are interchangeable, so one may make a call that holds the puts of several. Only the
// node's own endpoints use it.
func (s *Server) SharedWriter(keyspace string) (name string, ok bool) {
	if s.guard == nil {
		return "", true
	}
	p := s.guard.principal.permissions()
	if p.peer != 0 || p.strict != nil { // permissive mode records the address of each caller
		return "", false
	}
	return p.name, p.all || p.grants.Allow(trust.Write, keyspace, trust.Whole)
}
