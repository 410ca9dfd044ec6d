package api

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
)

// Authorize checks the permissions that Call would check, without executing c. The error
// matches client.ErrDenied, and the denial is recorded in the audit log.
func (s *Server) Authorize(ctx context.Context, c *client.Call) error {
	if s.guard == nil {
		return nil
	}
	return s.guard.check(ctx, c)
}

// Allows reports whether Authorize would succeed, without recording a denial.
func (s *Server) Allows(ctx context.Context, c *client.Call) bool {
	return s.guard == nil || s.guard.decide(ctx, s.guard.principal.permissions(), c) == nil
}

// Identity returns an opaque string that is equal for two views from [Server.For] only if
// their clients always have the same permissions. An endpoint may combine the requests of
// such clients into one call.
func (s *Server) Identity() string {
	if s.guard == nil {
		return ""
	}
	who := s.guard.principal
	return fmt.Sprint(who.via, who.credential[:], who.peer.Name)
}
