package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/services"
)

var errNoServices = fmt.Errorf("%w: this endpoint does not serve the service catalog", client.ErrBadRequest)

// callServices passes an operation of the service catalog to the node, if this server offers
// the catalog. The server's shutdown ends a blocking query with client.ErrDraining.
func (s *service) callServices(ctx context.Context, c *client.Call) (client.Reply, error) {
	if s.opts.Services == nil || c.Member != "" {
		return client.Reply{}, errNoServices
	}
	if c.Waits() > 0 {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(s.draining, func() { cancel(client.ErrDraining) })()
	}
	return s.node.Call(ctx, c)
}

// ServiceLookup returns lookups in the service catalog with the permissions of the client
// bound to s (see [Server.For]). It exists for meshkv's DNS server, and is not covered by
// the compatibility promise.
func (s *Server) ServiceLookup() services.Lookup {
	all := s.opts.Services.Lookup()
	if s.guard == nil {
		return all
	}
	return guardedLookup{all, s.guard}
}

// checkServiceGrants rejects permissions on services while the cluster has a node that
// would refuse the record that holds them, or that could never match a service.
func (s *service) checkServiceGrants(change *client.AccessChange) error {
	for _, grants := range [][]string{change.Read, change.Write, change.Admin} {
		for _, grant := range grants {
			switch keyspace, prefix, _ := strings.Cut(grant, "/"); {
			case keyspace != client.ServicesKeyspace:
			case s.opts.ProtocolVersion() < protocol.Services:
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
