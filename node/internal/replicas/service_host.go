package replicas

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// ServicesLevel is the protocol level that the service catalog requires. Older nodes close
	// the link to a peer that announces its keyspace.
	ServicesLevel = 4
	// maxUnanswered is how long the node counts as in contact with its cluster after a peer
	// has answered its ping. Other incoming data is no evidence, because the node may be
	// unable to send. The value is longer than the time between this node's pings on a link,
	// and shorter than the time in which a node that is cut off declares a member failed.
	maxUnanswered = 3500 * time.Millisecond
	// catchUpTimeout is how long a node that has restarted waits for a peer's data before
	// it answers from the replica on its disk.
	catchUpTimeout = 5 * time.Second
)

var errNoContact = fmt.Errorf("%w: this node has not heard from its cluster yet, so it cannot tell which services exist", client.ErrJoining)

// ServiceHostConfig holds the dependencies of a ServiceHost. All fields are required.
type ServiceHostConfig struct {
	Started   time.Time
	Mesh      *mesh.Mesh
	Links     *peers.Table
	Replicas  *Set
	Directory *peers.Directory
	Members   func() []client.Member
}

// A ServiceHost implements services.Cluster. It is safe for concurrent use.
type ServiceHost struct {
	cfg ServiceHostConfig

	mu      sync.Mutex // protects the fields below
	source  *Replica
	wrapped *services.Replica // what Open returns for source
	cutOff  time.Time         // when Membership last found the node out of contact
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
	err := h.checkCluster()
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
func (h *ServiceHost) checkCluster() error {
	// The level comes second because its error is final. Before the sync, the keyspace may
	// still turn out to exist, and then the level does not matter.
	set := h.cfg.Replicas
	switch {
	case !set.KnowsKeyspaces():
		return errNoContact
	case h.cfg.Mesh.Level() < ServicesLevel:
		return fmt.Errorf("%w: the service catalog requires meshkv %s on every member; upgrade the older ones, which \"meshkv status\" lists", client.ErrBadRequest, mesh.LevelVersion(ServicesLevel))
	case set.MayLackKeyspaces():
		return errNoContact
	}
	names, _ := h.cfg.Directory.Registered(holdings.Members)
	if h.cfg.Mesh.Level(names...) >= ServicesLevel {
		return nil
	}
	for _, name := range names {
		if h.cfg.Mesh.Level(name) < ServicesLevel {
			return fmt.Errorf("%w: the service catalog is not in use yet, and this node cannot tell whether member %s supports it; if that member is down, start it, or remove it with \"meshkv force-leave %[2]s\"", client.ErrJoining, name)
		}
	}
	return errNoContact // the membership has just changed
}

func (h *ServiceHost) wrap(r *Replica) *services.Replica {
	if r == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.source != r {
		h.source, h.wrapped = r, &services.Replica{Keyspace: r.Keyspace, Synced: func() bool { return h.synced(r) }}
	}
	return h.wrapped
}

func (h *ServiceHost) synced(r *Replica) bool {
	if !r.Complete() {
		return false
	}
	if r.Keyspace.Synced() || time.Since(h.cfg.Started) >= catchUpTimeout {
		return true
	}
	holders, known := h.cfg.Directory.Registered(client.ServicesKeyspace)
	return known && len(holders) == 1
}

// ReplicasChanged implements services.Cluster.
func (h *ServiceHost) ReplicasChanged() <-chan struct{} { return h.cfg.Replicas.Changed() }

// Holders implements services.Cluster.
func (h *ServiceHost) Holders() []string { return h.cfg.Replicas.MemberNames(client.ServicesKeyspace) }

// Forgotten implements services.Cluster.
func (h *ServiceHost) Forgotten(node string) bool { return h.cfg.Directory.Lacks(node) }

// Membership implements services.Cluster.
func (h *ServiceHost) Membership() (m services.Membership) {
	for _, member := range h.cfg.Members() {
		address, _, _ := net.SplitHostPort(member.Addr)
		m.Members = append(m.Members, services.Member{Name: member.Name, Address: address, Zone: member.Zone, Status: member.Status})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.cfg.Links.All() {
		if time.Since(p.Link.LastPong()) < maxUnanswered {
			// A link can survive a partition that is long enough for members to count as failed.
			m.InContact, m.ContactFor = true, min(time.Since(h.cfg.Links.LinkedSince()), time.Since(h.cutOff))
			return m
		}
	}
	h.cutOff = time.Now()
	return m
}
