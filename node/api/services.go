package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/trust"
)

// servicesProtocol is the protocol version from which nodes accept permissions on
// client.ServicesKeyspace.
const servicesProtocol = 4

var errNoServices = fmt.Errorf("%w: this endpoint does not serve the service catalog", client.ErrBadRequest)

// callServices executes the operations of the service catalog.
func (s *Server) callServices(ctx context.Context, c *client.Call) (client.Reply, error) {
	if s.opts.Services == nil || c.Member != "" {
		return client.Reply{}, errNoServices
	}
	if c.Waits() > 0 {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(s.draining, func() { cancel(client.ErrDraining) })()
	}
	return s.opts.Services.Call(ctx, s.servicePermissions(), c)
}

// ServiceLookup returns lookups in the service catalog with the permissions of the client
// bound to s (see [Server.For]). It exists for meshkv's DNS server, and is not covered by
// the compatibility promise.
func (s *Server) ServiceLookup() services.Lookup {
	return s.opts.Services.Lookup(s.servicePermissions())
}

func (s *Server) servicePermissions() services.Permissions {
	if s.guard == nil {
		return services.Unrestricted{}
	}
	return serviceGuard{s.guard}
}

// A serviceGuard implements services.Permissions with the current grants of a principal.
type serviceGuard struct{ *guard }

func (s *permissions) allowsService(right client.Right, service string) bool {
	if service == "" {
		return s.all || s.grants.Allow(trust.Right(right), client.ServicesKeyspace, trust.Whole)
	}
	return s.all || s.grants.AllowKey(trust.Right(right), client.ServicesKeyspace, client.ServicePrefix(service))
}

func (s *permissions) allowsAnyService(right client.Right) bool {
	return s.all || s.allowsAnyKey(trust.Right(right), client.ServicesKeyspace)
}

func (g serviceGuard) Allows(right client.Right, service string) bool {
	return g.principal.permissions().allowsService(right, service)
}

func (g serviceGuard) AllowsAny(right client.Right) bool {
	return g.principal.permissions().allowsAnyService(right)
}

func (g serviceGuard) Require(right client.Right, service string) error {
	s := g.principal.permissions()
	if s.strict != nil && !s.strict.allowsService(right, service) {
		g.next.unauthorized.record(g.principal, s, time.Now())
	}
	if s.allowsService(right, service) {
		return nil
	}
	return g.deny(s, right, service)
}

func (g serviceGuard) RequireAny(right client.Right) error {
	s := g.principal.permissions()
	if s.strict != nil && !s.strict.allowsAnyService(right) {
		g.next.unauthorized.record(g.principal, s, time.Now())
	}
	if s.allowsAnyService(right) {
		return nil
	}
	return g.deny(s, right, "")
}

// deny records a denial in the audit log, and returns its error.
func (g serviceGuard) deny(s *permissions, right client.Right, service string) error {
	call := client.OpQueryServices
	if right == client.RightWrite {
		call = client.OpChangeServices
	}
	g.next.opts.Audit.Deny(g.event(call.String(), client.ServicesKeyspace))
	if err := s.requireAny(); err != nil {
		return err
	}
	if !services.ValidName(service) {
		return s.errMissing(trust.Right(right), client.ServicesKeyspace)
	}
	err := fmt.Errorf("%w: client %s lacks %v permission for service %s: grant it with \"meshkv token %[2]s --%[3]v %[5]s/%[6]s\"",
		client.ErrDenied, s.name, trust.Right(right), service, client.ServicesKeyspace, client.ServicePrefix(service))
	if s.via == viaLocal {
		return errUnauthenticated{err}
	}
	return err
}

// checkServiceGrants rejects permissions on services while the cluster has a node that
// would refuse the record that holds them, or that could never match a service.
func (s *service) checkServiceGrants(change *client.AccessChange) error {
	for _, grants := range [][]string{change.Read, change.Write, change.Admin} {
		for _, grant := range grants {
			switch keyspace, prefix, _ := strings.Cut(grant, "/"); {
			case keyspace != client.ServicesKeyspace:
			case s.opts.ProtocolVersion() < servicesProtocol:
				return fmt.Errorf("%w: permissions on %s require meshkv 0.3 on every member; upgrade the older ones first", client.ErrBadRequest, keyspace)
			case prefix != strings.ToLower(prefix):
				return fmt.Errorf("%w: write the service name in %.100q in lower case; the permission then covers every spelling", client.ErrBadRequest, grant)
			}
		}
	}
	return nil
}

// checkNotProbe rejects the request of an HTTP health check at a secured node; see
// services.ProbeHeader.
func (s *Server) checkNotProbe(r *http.Request) error {
	if s.opts.Security == nil || r.Header.Get(services.ProbeHeader) == "" {
		return nil
	}
	return fmt.Errorf("%w: a health check cannot call the API of a secured node; check /readyz or /livez instead", client.ErrDenied)
}
