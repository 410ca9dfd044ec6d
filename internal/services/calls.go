package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// readyTimeout is how long a query waits for the view to become ready. It covers the first
// query at a node, which makes the node build the view, and perhaps copy the keyspace.
const readyTimeout = 2 * time.Second

// Permissions are what one client may do. In each method, the empty service name stands for
// all services. An error matches client.ErrDenied.
type Permissions interface {
	// Allows reports whether the client has the permission on a service.
	Allows(right client.Right, service string) bool
	// AllowsAny reports whether the client has the permission on at least one service.
	AllowsAny(right client.Right) bool
	// Require is like Allows, but treats a missing permission as a denied request.
	Require(right client.Right, service string) error
	// RequireAny is like AllowsAny, but treats a missing permission as a denied request.
	RequireAny(right client.Right) error
}

// Unrestricted are the Permissions of a client that may do everything.
type Unrestricted struct{}

func (Unrestricted) Allows(client.Right, string) bool   { return true }
func (Unrestricted) AllowsAny(client.Right) bool        { return true }
func (Unrestricted) Require(client.Right, string) error { return nil }
func (Unrestricted) RequireAny(client.Right) error      { return nil }

// Call executes client.OpQueryServices or client.OpChangeServices for a client with the
// permissions p.
func (c *Catalog) Call(ctx context.Context, p Permissions, call *client.Call) (r client.Reply, err error) {
	switch {
	case call.Service == nil:
		err = invalid("a Call with operation %v must set Call.Service", call.Op)
	case call.Op == client.OpChangeServices:
		err = c.change(p, call.Service)
	case call.Service.Kind == client.ServiceLocal:
		r.Document, err = c.local(p)
	default:
		r.Document, err = c.query(ctx, p, call.Service.Kind, call.Service.Query)
	}
	return r, err
}

func (c *Catalog) change(p Permissions, call *client.ServiceCall) error {
	r := c.registry
	switch {
	case call.Kind == client.ServiceRegister && call.Service != nil:
		s, err := c.prepare(p, *call.Service)
		if err != nil {
			return err
		}
		return r.register(p, s, call.Options)
	case call.Kind == client.ServiceRegisterCheck && call.Check != nil:
		check, err := normalizeCheck(*call.Check)
		if err == nil && call.ID == "" {
			err = c.prepareWrite(p, "")
		}
		if err != nil {
			return err
		}
		return r.registerCheck(p, call.ID, check, call.Options)
	case call.Kind == client.ServiceMaintenance:
		if call.ID == "" && call.On {
			if err := c.prepareWrite(p, ""); err != nil {
				return err
			}
		}
		return r.setMaintenance(p, call.ID, call.On, call.Text)
	case call.Kind == client.ServiceDeregister:
		return r.deregister(p, call.ID)
	case call.Kind == client.ServiceDeregisterCheck:
		return r.deregisterCheck(p, call.ID)
	case call.Kind == client.ServiceUpdateCheck:
		return r.updateCheck(p, call.ID, call.Status, call.Text)
	}
	return invalid("the change %.40q to the service catalog is unknown or lacks its definition", call.Kind)
}

// Hold registers s for a client with the permissions p, until release is called. The
// caller must call release at most once.
func (c *Catalog) Hold(p Permissions, s client.Service) (release func(), err error) {
	if s.ID == "" { // several processes of one service often share a node
		s.ID = s.Name
		if s.Address != "" {
			s.ID += "-" + s.Address
		}
		if s.Port != 0 {
			s.ID += "-" + strconv.Itoa(s.Port)
		}
	}
	if s, err = c.prepare(p, s); err != nil {
		return nil, err
	}
	return c.registry.hold(s)
}

// prepare normalizes s, and calls prepareWrite for it.
func (c *Catalog) prepare(p Permissions, s client.Service) (client.Service, error) {
	s, err := normalizeService(s)
	if err != nil {
		return s, err
	}
	return s, c.prepareWrite(p, s.Name)
}

// prepareWrite checks that p may register the service, and opens the keyspace. A node that
// has not reached its cluster accepts registrations, and publishes them when it has.
func (c *Catalog) prepareWrite(p Permissions, service string) error {
	if err := cmp.Or(p.Require(client.RightWrite, service), c.cfg.CheckCapacity()); err != nil {
		return err
	}
	if _, err := c.attach(ForWriting); !errors.Is(err, client.ErrJoining) {
		return err
	}
	return nil
}

func (c *Catalog) local(p Permissions) (client.ServiceResult, error) {
	if !p.AllowsAny(client.RightWrite) {
		if err := p.RequireAny(client.RightRead); err != nil {
			return client.ServiceResult{}, err
		}
	}
	node, instances := c.registry.local(c.cfg.Self)
	instances = filter(instances, func(i *client.ServiceInstance) bool {
		return p.Allows(client.RightRead, i.Service.Name) || p.Allows(client.RightWrite, i.Service.Name)
	})
	return client.ServiceResult{Index: 1, Nodes: []client.ServiceNode{node}, Instances: instances}, nil
}

// topicOf validates a query, and returns the topic that answers it.
func topicOf(kind client.ServiceCallKind, q *client.ServiceQuery) (topicID, error) {
	for _, s := range q.Status {
		if err := checkStatus(s); err != nil {
			return topicID{}, err
		}
	}
	switch {
	case kind == client.ServiceNames:
		return topicID{kind: namesKind}, nil
	case kind == client.ServiceNodes:
		return topicID{kind: nodesKind}, nil
	case kind != client.ServiceInstances && kind != client.ServiceSummaries:
		return topicID{}, invalid("unknown query %.40q of the service catalog", kind)
	case q.Service != "":
		return topicID{serviceKind, strings.ToLower(q.Service)}, nil
	case q.Node != "":
		return nodeTopic(q.Node), nil
	}
	return topicID{kind: allKind}, nil
}

func (c *Catalog) query(ctx context.Context, p Permissions, kind client.ServiceCallKind, q client.ServiceQuery) (client.ServiceResult, error) {
	id, err := topicOf(kind, &q)
	if err == nil {
		err = requireRead(p, id)
	}
	var r *result
	if err == nil {
		r, err = c.readWhenReady(ctx, id)
	}
	if err == nil && q.Index >= r.Index {
		if r, err = c.view.await(ctx, id, q.Index, q.MaxWait(), c.stopped); err == nil {
			err = requireRead(p, id) // the permission may have been revoked meanwhile
		}
	}
	if err != nil {
		return client.ServiceResult{}, err
	}
	return selectFrom(r, p, id, kind, &q), nil
}

func requireRead(p Permissions, id topicID) error {
	if id.kind == serviceKind {
		return p.Require(client.RightRead, id.name)
	}
	return p.RequireAny(client.RightRead)
}

// readWhenReady reads a topic. If the view is not ready, it waits for a short time.
func (c *Catalog) readWhenReady(ctx context.Context, id topicID) (*result, error) {
	c.activate()
	if r, err := c.view.read(id); err == nil {
		return r, nil
	}
	timer := time.NewTimer(readyTimeout)
	defer timer.Stop()
	select {
	case <-c.view.ready:
	case <-timer.C:
	case <-ctx.Done(): // report why the view is not ready, which is more useful than a timeout
	case <-c.stopped:
		return nil, client.ErrDraining
	}
	return c.view.read(id)
}

// selectFrom returns the part of r that q selects and p may read. If that is all of r, the
// answer is the shared one, with its cache of encodings.
func selectFrom(r *result, p Permissions, id topicID, kind client.ServiceCallKind, q *client.ServiceQuery) client.ServiceResult {
	readsAll := id.kind == serviceKind || id.kind == nodesKind || p.Allows(client.RightRead, "")
	filtered := id.kind != namesKind && id.kind != nodesKind &&
		(len(q.Tags) > 0 || len(q.Status) > 0 || q.Address != "" || q.Service != "" && q.Node != "")
	switch {
	case readsAll && !filtered && kind == client.ServiceSummaries:
		return r.summarized()
	case readsAll && !filtered:
		return r.ServiceResult
	}
	q.Address = canonicalHost(q.Address)
	instances := filter(r.Instances, func(i *client.ServiceInstance) bool {
		return matches(q, i) && (readsAll || p.Allows(client.RightRead, i.Service.Name))
	})
	if kind == client.ServiceSummaries {
		return client.ServiceResult{Index: r.Index, Services: summarize(instances)}
	}
	names := filter(r.Services, func(s *client.ServiceSummary) bool { return p.Allows(client.RightRead, s.Name) })
	return client.ServiceResult{Index: r.Index, Instances: instances, Services: names, Nodes: r.Nodes}
}

// contextError returns the error of a query whose context is done.
func contextError(ctx context.Context) error {
	err := context.Cause(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", client.ErrTimeout, err)
	}
	return err
}
