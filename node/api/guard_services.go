package api

import (
	"context"
	"errors"
	"net/netip"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/trust"
)

// allowsService reports whether the principal has a permission on a service. The empty name
// stands for all services.
func (s *permissions) allowsService(right trust.Right, service string) bool {
	if service == "" {
		return s.all || s.grants.Allow(right, client.ServicesKeyspace, trust.Whole)
	}
	return s.all || s.grants.AllowKey(right, client.ServicesKeyspace, client.ServicePrefix(service))
}

// requireService is like allowsService, but returns the error for a missing permission.
func (s *permissions) requireService(right trust.Right, service string) error {
	if s.allowsService(right, service) {
		return nil
	}
	return s.errMissingService(right, service)
}

// requireAnyService returns an error unless the principal has a permission on at least one service.
func (s *permissions) requireAnyService(right trust.Right) error {
	if s.all || s.allowsAnyKey(right, client.ServicesKeyspace) {
		return nil
	}
	return s.errMissingService(right, "")
}

func (s *permissions) errMissingService(right trust.Right, service string) error {
	if err := s.requireAny(); err != nil {
		return err
	}
	if !services.ValidName(service) {
		return s.errMissing(right, client.ServicesKeyspace)
	}
	return s.errLacks(right, "service "+service, client.ServicesKeyspace+"/"+client.ServicePrefix(service))
}

// requireServiceRead returns an error unless the principal may query a service. A query that
// spans services has the empty name. It needs only one readable service, because its result
// omits the others.
func (s *permissions) requireServiceRead(service string) error {
	if service == "" {
		return s.requireAnyService(trust.Read)
	}
	return s.requireService(trust.Read, service)
}

// decideServiceCall is the part of guard.decide for op.ScopeService.
func (s *permissions) decideServiceCall(c *client.Call) error {
	switch {
	case c.Op == client.OpChangeServices:
		return nil // see guard.changeServices
	case c.Service == nil:
		return nil // the catalog rejects the call
	case c.Service.Kind == client.ServiceLocal && s.allowsAnyKey(trust.Write, client.ServicesKeyspace):
		return nil
	case c.Service.Kind == client.ServiceRecheck && s.allowsService(trust.Write, c.Service.Query.Service):
		return nil
	}
	service, invalid := services.QueriedService(c.Service)
	if invalid != nil {
		return nil // the catalog rejects the call with this error
	}
	return s.requireServiceRead(service)
}

// hideServices removes the services that the client may not read from the result of a query.
// The list of the node's own services also has those that the client may write.
func (s *permissions) hideServices(c *client.Call, r *client.Reply) {
	result, ok := r.Document.(client.ServiceResult)
	if !ok || s.allowsService(trust.Read, "") {
		return
	}
	if service, _ := services.QueriedService(c.Service); service != "" {
		return // the guard has checked the only service in the result
	}
	local := c.Service.Kind == client.ServiceLocal
	r.Document = services.Restrict(result, func(service string) bool {
		return s.allowsService(trust.Read, service) || local && s.allowsService(trust.Write, service)
	})
}

// changeServices executes client.OpChangeServices. The permission is checked during the call,
// when the catalog has resolved the call's ID to a service.
func (g *guard) changeServices(ctx context.Context, c *client.Call) (client.Reply, error) {
	r, err := g.next.Call(services.WithAuthorizer(ctx, g.checkServiceWrite), c)
	if errors.Is(err, client.ErrNotFound) { // an unknown ID has no service to check
		if denied := g.checkServices(c.Op, func(s *permissions) error { return s.requireAnyService(trust.Write) }); denied != nil {
			return r, denied
		}
	}
	return r, err
}

// requireNodeMeta returns an error unless the principal may read the metadata of nodes, which is
// part of the service catalog's list of nodes.
func (s *permissions) requireNodeMeta() error { return s.requireServiceRead("") }

// checkServiceWrite is the services.Authorizer of the guard's principal.
func (g *guard) checkServiceWrite(service string) error {
	return g.checkServices(client.OpChangeServices, func(s *permissions) error { return s.requireService(trust.Write, service) })
}

// checkServices is like check for a rule on services. It records a denial under the operation o.
func (g *guard) checkServices(o client.Operation, rule func(*permissions) error) error {
	err := g.evaluate(rule)
	if err != nil {
		g.auditDenial(&client.Call{Op: o})
	}
	return err
}

// A guardedLookup is a services.Lookup with the permission checks of client.OpQueryServices.
type guardedLookup struct {
	all   services.Lookup
	guard *guard
}

func (l guardedLookup) check(service string) error {
	return l.guard.checkServices(client.OpQueryServices, func(s *permissions) error { return s.requireServiceRead(service) })
}

func (l guardedLookup) Instances(service string) ([]client.ServiceInstance, error) {
	service = strings.ToLower(service)
	if err := l.check(service); err != nil {
		return nil, err
	}
	return l.all.Instances(service)
}

func (l guardedLookup) Node(name string) (client.ServiceNode, bool, error) {
	if err := l.check(""); err != nil {
		return client.ServiceNode{}, false, err
	}
	return l.all.Node(name)
}

func (l guardedLookup) Below(name string) (services, nodes []string) {
	if l.check("") != nil {
		return nil, nil
	}
	services, nodes = l.all.Below(name)
	s := l.guard.principal.permissions()
	return filter(services, func(name *string) bool { return s.allowsService(trust.Read, *name) }), nodes
}

func (l guardedLookup) ByAddress(addr netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error) {
	if err := l.check(""); err != nil {
		return nil, nil, err
	}
	nodes, instances, err := l.all.ByAddress(addr)
	s := l.guard.principal.permissions()
	return nodes, filter(instances, func(i *client.ServiceInstance) bool { return s.allowsService(trust.Read, i.Service.Name) }), err
}
