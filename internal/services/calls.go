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
	"github.com/meshkv/meshkv/internal/base/wait"
)

// readyTimeout is how long a query waits for the view to become ready. It covers the first
// query at a node, which makes the node build the view, and perhaps copy the keyspace.
const readyTimeout = 2 * time.Second

// An Authorizer returns an error if the caller of a change may not write the named service.
// The empty name stands for the node itself, whose checks and maintenance affect all of its
// services. It may run under the registry's lock, so it must not call the Catalog.
type Authorizer func(service string) error

type authorizerKey struct{}

// WithAuthorizer returns a context that makes [Catalog.Call] consult allow before a change.
//
// A change names an instance or a check by its ID, and a concurrent registration can give
// that ID to another service. So the permission cannot be checked ahead of the call.
func WithAuthorizer(ctx context.Context, allow Authorizer) context.Context {
	return context.WithValue(ctx, authorizerKey{}, allow)
}

// allowAll is the Authorizer of a caller that may write every service.
func allowAll(string) error { return nil }

// Call executes client.OpQueryServices or client.OpChangeServices. The result of a query is
// complete; see [Restrict].
func (c *Catalog) Call(ctx context.Context, call *client.Call) (r client.Reply, err error) {
	switch {
	case call.Service == nil:
		err = invalid("a Call with operation %v must set Call.Service", call.Op)
	case call.Op == client.OpChangeServices:
		allow, restricted := ctx.Value(authorizerKey{}).(Authorizer)
		if !restricted {
			allow = allowAll
		}
		err = c.change(allow, call.Service)
	case call.Service.Kind == client.ServiceLocal:
		node, instances := c.registry.local(c.cfg.Self, call.Service.Service)
		r.Document = client.ServiceResult{Index: 1, Nodes: []client.ServiceNode{node}, Instances: instances}
	case call.Service.Kind == client.ServiceRecheck:
		r.Document = client.ServiceResult{Index: 1, Instances: c.registry.recheck(c.cfg.Self, call.Service.Query.Service, call.Service.MaxAge)}
	default:
		r.Document, err = c.query(ctx, call.Service.Kind, call.Service.Query)
	}
	return r, err
}

func (c *Catalog) change(allow Authorizer, call *client.ServiceCall) error {
	r := c.registry
	switch {
	case call.Kind == client.ServiceRegister && call.Service != nil:
		s, err := prepare(allow, *call.Service)
		if err == nil {
			err = c.checkMemory()
		}
		if err == nil {
			err = c.prepareWrite()
		}
		if err != nil {
			return err
		}
		return r.register(allow, s, call.Options, c.cfg.CheckDisk())
	case call.Kind == client.ServiceRegisterCheck && call.Check != nil:
		if err := r.authorize(allow, call.ID); err != nil {
			return err
		}
		check, err := normalizeCheck(*call.Check)
		if err == nil && call.ID == "" {
			err = cmp.Or(c.checkMemory(), c.prepareWrite())
		}
		if err != nil {
			return err
		}
		return r.registerCheck(allow, call.ID, check, call.Options)
	case call.Kind == client.ServiceMaintenance:
		if call.ID == "" && call.On {
			if err := allow(""); err != nil {
				return err
			}
			if err := c.prepareWrite(); err != nil {
				return err
			}
		}
		return r.setMaintenance(allow, call.ID, call.On, call.Text)
	case call.Kind == client.ServiceUpdateMeta:
		if err := allow(""); err != nil {
			return err
		}
		defer wait.Notify(c.wake) // the worker opens the keyspace if necessary
		return r.updateMeta(call.Meta)
	case call.Kind == client.ServiceDeregister:
		return r.deregister(allow, call.ID)
	case call.Kind == client.ServiceDeregisterCheck:
		return r.deregisterCheck(allow, call.ID)
	case call.Kind == client.ServiceUpdateCheck:
		return r.updateCheck(allow, call.ID, call.Status, call.Text)
	}
	return invalid("the change %.40q to the service catalog is unknown or lacks its definition", call.Kind)
}

// reservedServices is how many instances a node accepts even at its memory limit, so that other
// data cannot stop discovery. maxDefinition bounds the size of each.
const reservedServices = 64

// checkMemory returns an error if the node has no memory for a registration.
func (c *Catalog) checkMemory() error {
	c.registry.mu.Lock()
	registered := len(c.registry.entries)
	c.registry.mu.Unlock()
	if registered < reservedServices {
		return nil
	}
	return c.cfg.CheckMemory()
}

// Hold registers s until release is called. The caller must call release at most once.
//
// Like a service file, a hold is accepted at the memory limit. Its process is already running, and
// after a restart the node cannot tell a returning hold from a new one. maxServices bounds
// the number of holds.
func (c *Catalog) Hold(s client.Service) (release func(), err error) {
	if s.ID == "" { // several processes of one service often share a node
		s.ID = s.Name
		if s.Address != "" {
			s.ID += "-" + s.Address
		}
		if s.Port != 0 {
			s.ID += "-" + strconv.Itoa(s.Port)
		}
	}
	if s, err = prepare(allowAll, s); err == nil {
		err = c.prepareWrite()
	}
	if err != nil {
		return nil, err
	}
	return c.registry.hold(s)
}

// prepare authorizes a registration of s, and normalizes s.
func prepare(allow Authorizer, s client.Service) (client.Service, error) {
	err := checkName(s.Name)
	if err == nil {
		err = allow(s.Name)
	}
	if err == nil {
		s, err = normalizeService(s)
	}
	return s, err
}

// prepareWrite opens the keyspace for a registration. A node that has not reached its cluster
// accepts registrations, and publishes them when it has.
func (c *Catalog) prepareWrite() error {
	if _, err := c.attach(ForWriting); !errors.Is(err, client.ErrJoining) {
		return err
	}
	return nil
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

// QueriedService returns the lower-case name of the only service that a query reads, or ""
// if the query spans services. It fails for a query that the catalog rejects.
func QueriedService(call *client.ServiceCall) (string, error) {
	if call.Kind == client.ServiceLocal {
		return "", nil
	}
	if call.Kind == client.ServiceRecheck {
		return strings.ToLower(call.Query.Service), nil
	}
	id, err := topicOf(call.Kind, &call.Query)
	if id.kind != serviceKind {
		return "", err
	}
	return id.name, err
}

func (c *Catalog) query(ctx context.Context, kind client.ServiceCallKind, q client.ServiceQuery) (client.ServiceResult, error) {
	id, err := topicOf(kind, &q)
	if err != nil {
		return client.ServiceResult{}, err
	}
	r, err := c.readWhenReady(ctx, id)
	if err == nil && q.Index >= r.Index {
		r, err = c.view.await(ctx, id, q.Index, q.MaxWait(), c.stopped)
	}
	if err != nil {
		return client.ServiceResult{}, err
	}
	return selectFrom(r, id, kind, &q), nil
}

// readWhenReady reads a topic. If the view is not ready, it waits for a short time.
func (c *Catalog) readWhenReady(ctx context.Context, id topicID) (*result, error) {
	c.activate()
	if r, err := c.view.read(id); err == nil {
		return r, nil
	}
	if err := c.awaitView(ctx); err != nil {
		return nil, err
	}
	return c.view.read(id)
}

// awaitView waits for a short time until the view is ready. It fails only if the catalog is closed.
func (c *Catalog) awaitView(ctx context.Context) error {
	timer := time.NewTimer(readyTimeout)
	defer timer.Stop()
	select {
	case <-c.view.ready:
	case <-timer.C:
	case <-ctx.Done(): // the caller reports why the view is not ready, which is more useful than a timeout
	case <-c.stopped:
		return client.ErrDraining
	}
	return nil
}

// selectFrom returns the part of r that q selects. If that is all of r, the answer is the
// shared one, with its cache of encodings.
func selectFrom(r *result, id topicID, kind client.ServiceCallKind, q *client.ServiceQuery) client.ServiceResult {
	filtered := id.kind != namesKind && id.kind != nodesKind &&
		(len(q.Tags) > 0 || len(q.Status) > 0 || q.Address != "" || q.Service != "" && q.Node != "")
	switch {
	case !filtered && kind == client.ServiceSummaries:
		return r.summarized()
	case !filtered:
		return r.ServiceResult
	}
	q.Address = canonicalHost(q.Address)
	instances := filter(r.Instances, func(i *client.ServiceInstance) bool { return matches(q, i) })
	if kind == client.ServiceSummaries {
		return client.ServiceResult{Index: r.Index, Services: summarize(instances)}
	}
	return client.ServiceResult{Index: r.Index, Instances: instances, Nodes: r.Nodes}
}

// Restrict returns r with only the services for which visible returns true. It does not
// modify r, which other clients may share.
func Restrict(r client.ServiceResult, visible func(service string) bool) client.ServiceResult {
	if r.Instances == nil && r.Services == nil {
		return r // keep the shared encodings of a list of nodes
	}
	return client.ServiceResult{
		Index:     r.Index,
		Instances: filter(r.Instances, func(i *client.ServiceInstance) bool { return visible(i.Service.Name) }),
		Services:  filter(r.Services, func(s *client.ServiceSummary) bool { return visible(s.Name) }),
		Nodes:     r.Nodes,
	}
}

// contextError returns the error of a query whose context is done.
func contextError(ctx context.Context) error {
	err := context.Cause(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", client.ErrTimeout, err)
	}
	return err
}
