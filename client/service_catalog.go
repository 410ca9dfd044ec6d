package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/memo"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// A ServiceCatalog registers services at one node, and queries the services of the whole
// cluster from that node's replica. It needs no servers. It is safe for concurrent use.
//
// A query fails with ErrJoining until the node has completed its initial sync. The
// slices and maps in its result are shared, and must not be modified.
type ServiceCatalog struct{ caller Caller }

// ServicesOf returns the service catalog that c serves.
//
// Low-level API: most applications call [Client.Services] or Node.Services instead.
func ServicesOf(c Caller) ServiceCatalog { return ServiceCatalog{c} }

// Services returns the service catalog at the connected node. Registrations belong to
// that node, so dial a single address to manage them.
func (c *Client) Services() ServiceCatalog { return ServicesOf(c) }

// UpdateMeta changes the metadata of the connected node, which all members see as [Member.Meta].
// It sets the given keys, removes those with an empty value, and keeps all others. The change
// lasts until the node restarts.
//
// A key has 1 to 128 characters from A-Z a-z 0-9 _ -, and all keys and values of a node have at
// most 4 KiB. In a secured cluster, UpdateMeta requires write permission on all services. A node
// of version 0.4 or earlier returns ErrNotUpgraded.
func (c *Client) UpdateMeta(ctx context.Context, changes map[string]string) error {
	err := c.Services().change(ctx, ServiceCall{Kind: ServiceUpdateMeta, Meta: changes})
	// An older node rejects the field or, if there are no changes, the kind of the call.
	if errors.Is(err, ErrBadRequest) && (oldmessage.UnknownMeta.In(err) || len(changes) == 0) {
		return fmt.Errorf("%w: the node cannot change its metadata at run time; upgrade it", ErrNotUpgraded)
	}
	return err
}

// ServicePrefix returns the prefix of a service's keys in [ServicesKeyspace]. Read
// permission on the prefix lets a client find the service, and write permission lets it
// register instances.
func ServicePrefix(name string) string { return strings.ToLower(name) + "/" }

// RegisterOptions configure a registration. A nil pointer and zero fields select the
// defaults.
type RegisterOptions struct {
	// KeepChecks keeps the checks of an earlier registration that the new definition
	// does not mention. By default they are removed.
	KeepChecks bool `json:"keep_checks,omitempty"`
	// Transient keeps the registration off the node's disk, so that it ends when the
	// node restarts.
	Transient bool `json:"transient,omitempty"`
}

// Register adds an instance to the node, or replaces the one with the same ID. Checks
// that keep their ID keep their status. The registration survives restarts of the node.
// Register returns ErrConflict if the ID belongs to a [Hold].
func (s ServiceCatalog) Register(ctx context.Context, service Service, o *RegisterOptions) error {
	return s.change(ctx, ServiceCall{Kind: ServiceRegister, Service: &service, Options: *copyOf(o)})
}

// Deregister removes an instance and its checks from the node. It returns ErrNotFound if
// the node has no instance with that ID, and ErrConflict if the ID belongs to a [Hold].
func (s ServiceCatalog) Deregister(ctx context.Context, id string) error {
	return s.change(ctx, ServiceCall{Kind: ServiceDeregister, ID: id})
}

// SetMaintenance starts or ends the maintenance of an instance, during which the instance
// is critical. An empty id selects the node, and so affects all of its instances.
func (s ServiceCatalog) SetMaintenance(ctx context.Context, id string, on bool, reason string) error {
	return s.change(ctx, ServiceCall{Kind: ServiceMaintenance, ID: id, On: on, Text: reason})
}

// RegisterCheck adds a check to the instance with the ID serviceID, or replaces its check
// with the same ID. If serviceID is empty, the check belongs to the node, affects all of
// the node's instances, and requires write permission on all services.
func (s ServiceCatalog) RegisterCheck(ctx context.Context, serviceID string, check HealthCheck, o *RegisterOptions) error {
	return s.change(ctx, ServiceCall{Kind: ServiceRegisterCheck, ID: serviceID, Check: &check, Options: *copyOf(o)})
}

// DeregisterCheck removes a check from the node, or returns ErrNotFound.
func (s ServiceCatalog) DeregisterCheck(ctx context.Context, checkID string) error {
	return s.change(ctx, ServiceCall{Kind: ServiceDeregisterCheck, ID: checkID})
}

// UpdateCheck reports the status of a TTL check, and restarts its TTL. It returns
// ErrNotFound if the node has no such check.
func (s ServiceCatalog) UpdateCheck(ctx context.Context, checkID string, status CheckStatus, output string) error {
	return s.change(ctx, ServiceCall{Kind: ServiceUpdateCheck, ID: checkID, Status: status, Text: output})
}

// A ServiceQuery selects instances, and can wait for them to change. A nil pointer and
// zero fields select everything that the caller may read, without waiting.
type ServiceQuery struct {
	Service string        `json:"service,omitempty"` // the service's name, in any case
	Node    string        `json:"node,omitempty"`    // the node's name, in any case
	Tags    []string      `json:"tags,omitempty"`    // an instance must have all of them
	Status  []CheckStatus `json:"status,omitempty"`  // an instance must have one of them
	Address string        `json:"address,omitempty"` // compared with ServiceInstance.Host

	// Index, if not zero, makes this a blocking query: it returns when the result's
	// index differs from Index, or else after Wait. Pass the Index of the previous
	// result. An index from another node delays the answer by at most a second.
	Index uint64 `json:"index,omitempty"`
	// Wait limits a blocking query. Default 5m, at most 15m.
	Wait time.Duration `json:"wait,omitempty"`
}

// The default and the upper limit of ServiceQuery.Wait.
const defaultServiceWait, maxServiceWait = 5 * time.Minute, 15 * time.Minute

// MaxWait returns how long the query may block.
func (q *ServiceQuery) MaxWait() time.Duration {
	switch {
	case q.Index == 0:
		return 0
	case q.Wait <= 0:
		return defaultServiceWait
	}
	return min(q.Wait, maxServiceWait)
}

// A ServiceResult is the answer to a query. Each query says which lists it fills.
type ServiceResult struct {
	// Index changes whenever the result does. It is never 0, is below 2^53, and is local
	// to the node that answered.
	Index     uint64
	Instances []ServiceInstance // sorted by service name, node and ID
	Services  []ServiceSummary  // sorted by name
	Nodes     []ServiceNode     // sorted by name

	// Encodings lets the node's endpoints encode a result once for all clients that
	// receive it. It is not covered by the compatibility promise.
	Encodings *memo.Cache `json:"-" msgpack:"-"`
}

// Instances returns the instances that q selects. If q.Service is set, the index changes
// only with that service. Otherwise, if q.Node is set, it changes only with that node.
//
// Unless q.Service is set, the result also has Nodes: the node q.Node, or all nodes.
func (s ServiceCatalog) Instances(ctx context.Context, q *ServiceQuery) (ServiceResult, error) {
	return s.query(ctx, ServiceInstances, q)
}

// Summaries returns Services: for each service among the instances that q selects, its
// tags and how many of these instances have each status.
func (s ServiceCatalog) Summaries(ctx context.Context, q *ServiceQuery) (ServiceResult, error) {
	return s.query(ctx, ServiceSummaries, q)
}

// Names returns Services with only their names and tags, so the index does not change
// with health. It uses only the fields Index and Wait of q.
func (s ServiceCatalog) Names(ctx context.Context, q *ServiceQuery) (ServiceResult, error) {
	return s.query(ctx, ServiceNames, q)
}

// Nodes returns Nodes: the members that have not left, whether or not they have services.
// It uses only the fields Index and Wait of q.
func (s ServiceCatalog) Nodes(ctx context.Context, q *ServiceQuery) (ServiceResult, error) {
	return s.query(ctx, ServiceNodes, q)
}

// Local returns the Instances that are registered at the node, with the latest output of
// their checks, and the node itself as the only element of Nodes. It works before the
// initial sync, and its Index is always 1.
func (s ServiceCatalog) Local(ctx context.Context) (ServiceResult, error) {
	return s.query(ctx, ServiceLocal, nil)
}

// Recheck returns the node's Instances of one service, to judge a change that was made maxAge ago.
// Each of an instance's own checks has the status of its latest result, which for a TTL check is its
// latest update. The status is empty if that result began before the change, or is a failure that
// FailuresBeforeCritical still tolerates.
//
// Recheck also makes the node probe the service, at most once a second, so call it repeatedly. The
// failure of such a probe does not change the catalog. A node of version 0.5 or earlier returns ErrBadRequest.
func (s ServiceCatalog) Recheck(ctx context.Context, service string, maxAge time.Duration) (ServiceResult, error) {
	call := &ServiceCall{Kind: ServiceRecheck, Query: ServiceQuery{Service: service}, MaxAge: maxAge}
	return documentOf[ServiceResult](s.caller.Call(ctx, &Call{Op: OpQueryServices, Service: call}))
}

func (s ServiceCatalog) change(ctx context.Context, c ServiceCall) error {
	_, err := s.caller.Call(ctx, &Call{Op: OpChangeServices, Service: &c})
	return err
}

func (s ServiceCatalog) query(ctx context.Context, kind ServiceCallKind, q *ServiceQuery) (ServiceResult, error) {
	return documentOf[ServiceResult](s.caller.Call(ctx, &Call{Op: OpQueryServices, Service: &ServiceCall{Kind: kind, Query: *copyOf(q)}}))
}

// A ServiceCallKind names the method of [ServiceCatalog] that a [ServiceCall] executes.
//
// Low-level API: most applications do not need this.
type ServiceCallKind string

// The kinds of OpChangeServices.
const (
	ServiceRegister        ServiceCallKind = "register"
	ServiceDeregister      ServiceCallKind = "deregister"
	ServiceMaintenance     ServiceCallKind = "maintenance"
	ServiceRegisterCheck   ServiceCallKind = "register-check"
	ServiceDeregisterCheck ServiceCallKind = "deregister-check"
	ServiceUpdateCheck     ServiceCallKind = "update-check"
	ServiceUpdateMeta      ServiceCallKind = "update-meta"
)

// The kinds of OpQueryServices.
const (
	ServiceInstances ServiceCallKind = "instances"
	ServiceSummaries ServiceCallKind = "summaries"
	ServiceNames     ServiceCallKind = "names"
	ServiceNodes     ServiceCallKind = "nodes"
	ServiceLocal     ServiceCallKind = "local"
	ServiceRecheck   ServiceCallKind = "recheck"
)

// A ServiceCall holds the arguments of one method of [ServiceCatalog]. The native
// protocol carries it as JSON.
//
// Low-level API: most applications do not need this.
type ServiceCall struct {
	Kind    ServiceCallKind `json:"kind"`
	ID      string          `json:"id,omitempty"`      // of a service or a check
	Service *Service        `json:"service,omitempty"` // to register; its ID, or else its Name, narrows ServiceLocal
	Check   *HealthCheck    `json:"check,omitempty"`
	Options RegisterOptions `json:"options,omitzero"`
	On      bool            `json:"on,omitempty"`
	Status  CheckStatus     `json:"status,omitempty"`
	Text    string          `json:"text,omitempty"` // the reason for maintenance, or a check's output
	Query   ServiceQuery    `json:"query,omitzero"`

	Meta   map[string]string `json:"meta,omitempty"`    // the argument of [Client.UpdateMeta]
	MaxAge time.Duration     `json:"max_age,omitempty"` // the argument of [ServiceCatalog.Recheck]
}
