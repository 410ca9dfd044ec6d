package replicas

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

var errNoContact = fmt.Errorf("%w: this node has not heard from its cluster yet, so it cannot tell which services exist", client.ErrJoining)

// ServiceHostConfig holds the dependencies of a ServiceHost. All fields are required.
type ServiceHostConfig struct {
	Mesh      *mesh.Mesh
	Replicas  *Set
	Directory *peers.Directory
}

// A ServiceHost implements services.Cluster. It is safe for concurrent use.
type ServiceHost struct {
	cfg ServiceHostConfig

	mu      sync.Mutex // protects the fields below
	source  *Replica
	wrapped *services.Replica // what Open returns for source
}

// NewServiceHost returns a ServiceHost.
func NewServiceHost(cfg ServiceHostConfig) *ServiceHost { return &ServiceHost{cfg: cfg} }

// Open implements services.Cluster.
func (h *ServiceHost) Open(purpose services.Purpose) (*services.Replica, error) {
	set := h.cfg.Replicas
	if r := set.Get(client.ServicesKeyspace); r != nil || purpose == services.IfPresent {
		return h.wrap(r), nil
	}
	// The order matters. If the keyspace registry synced between a failed Discover and
	// checkCluster, the node would take an existing service catalog for an empty one.
	err := h.checkCluster(purpose)
	if !set.Discover(client.ServicesKeyspace) {
		if err != nil {
			return nil, err
		}
		if purpose == services.ForReading && set.Wants(client.ServicesKeyspace) {
			return h.wrap(set.Get(client.ServicesKeyspace)), nil
		}
	}
	if !set.Wants(client.ServicesKeyspace) {
		if err := set.Join(client.ServicesKeyspace); err != nil {
			return nil, err
		}
		if err := h.cfg.Directory.Register(context.Background()); err != nil {
			return nil, err
		}
		if purpose == services.ForReading && !set.Discover(client.ServicesKeyspace) {
			return nil, nil
		}
	}
	r, err := set.Open(client.ServicesKeyspace)
	return h.wrap(r), err
}

// checkCluster returns nil if the node knows which keyspaces its cluster has, and that all
// members support the service catalog.
func (h *ServiceHost) checkCluster(purpose services.Purpose) error {
	// The level comes second because its error is final. Before the sync, the keyspace may
	// still turn out to exist, and then the level does not matter.
	set := h.cfg.Replicas
	switch state := set.MemberList(); {
	case state == knowledge.NotSynced:
		return errNoContact
	case h.cfg.Directory.Level() < protocol.Services:
		return fmt.Errorf("%w: the service catalog requires meshkv %s on every member; upgrade the older ones, which \"meshkv status\" lists", client.ErrBadRequest, mesh.LevelVersion(protocol.Services))
	case state == knowledge.CutOff && set.Status(holdings.Catalog).Evidence == knowledge.None:
		return errNoContact
	case purpose == services.ForReading && set.Wants(client.ServicesKeyspace):
		return nil // the node will announce nothing that an older member could reject
	}
	view := h.cfg.Directory.View()
	for _, name := range view.Registered(holdings.Members) {
		if view.Level(name) < protocol.Services {
			return fmt.Errorf("%w: the service catalog is not in use yet, and this node cannot tell whether member %s supports it; if that member is down, start it. %s", client.ErrJoining, name, problem.RemovalAdvice(name))
		}
	}
	return nil
}

func (h *ServiceHost) wrap(r *Replica) *services.Replica {
	if r == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.source != r {
		h.source, h.wrapped = r, &services.Replica{Keyspace: r.Keyspace, State: func() knowledge.State { return servingState(r) }}
	}
	return h.wrapped
}

// servingState returns the state of r, except that a replica without its initial data has
// nothing to serve when it is cut off.
func servingState(r *Replica) knowledge.State {
	if !r.Complete() {
		return knowledge.NotSynced
	}
	return r.State()
}

// ReplicasChanged implements services.Cluster.
func (h *ServiceHost) ReplicasChanged() <-chan struct{} { return h.cfg.Replicas.Changed() }

// Holders implements services.Cluster.
func (h *ServiceHost) Holders() []string { return h.cfg.Replicas.MemberNames(client.ServicesKeyspace) }

// Forgotten implements services.Cluster.
func (h *ServiceHost) Forgotten(node string) bool { return h.cfg.Directory.View().Departed(node) }

// Address implements services.Cluster.
func (h *ServiceHost) Address() string { return hostOf(h.cfg.Mesh.Addr()) }

// Members implements services.Cluster.
func (h *ServiceHost) Members() (all []services.Member) {
	for _, m := range h.cfg.Directory.View().All {
		if m.Addr != "" { // otherwise only the member's link has arrived so far
			all = append(all, ServiceMember(m))
		}
	}
	return all
}

// ServiceMember converts m for the service catalog, to which a suspect member is alive.
func ServiceMember(m *peers.Member) services.Member {
	member := services.Member{Name: m.Name, Address: hostOf(m.Addr), Zone: m.Zone, Inc: m.Inc.String(), Unmonitored: m.Unmonitored}
	switch {
	case m.Alive():
		member.Status = client.MemberAlive
	case m.Failed():
		member.Status = client.MemberFailed
	case m.Left():
		member.Status = client.MemberLeft
	}
	return member
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // a member's address always has a port
	return host
}

// MemberList implements services.Cluster. It is stricter than [Set.MemberList], because the
// catalog must notice the node's isolation before the failure detector blames other members.
func (h *ServiceHost) MemberList() knowledge.State { return h.cfg.Replicas.Participant.Step().Members }
