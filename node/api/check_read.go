package api

import (
	"context"

	"github.com/meshkv/meshkv/client"
)

// CheckRead returns an error that matches client.ErrDenied if the client bound to s (see
// [Server.For]) may not read the key. It reads nothing.
func (s *Server) CheckRead(keyspace, key string) error {
	if s.guard == nil {
		return nil
	}
	return s.guard.check(context.Background(), &client.Call{Op: client.OpGet, Keyspace: keyspace, Key: key})
}

// HasAnyPermission is like RequireAnyPermission, but records no denial in the audit log.
func (s *Server) HasAnyPermission() bool {
	return s.guard == nil || s.guard.principal.permissions().requireAny() == nil
}

// MayList reports whether the client bound to s may list all keys of a keyspace. It records
// no denial in the audit log.
func (s *Server) MayList(keyspace string) bool {
	call := &client.Call{Op: client.OpList, Keyspace: keyspace}
	return s.guard == nil || s.guard.decide(context.Background(), s.guard.principal.permissions(), call) == nil
}
