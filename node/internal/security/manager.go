package security

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
)

// A Manager maintains the credentials of a running node. If the node is not secured, only
// NewExchange, Warnings and the methods of Credentials may be called.
type Manager struct {
	*Credentials

	cluster   Cluster
	lockedOut atomic.Bool // see watchLockout

	mu        sync.Mutex        // protects exchanges
	exchanges []*RecordExchange // one for each encrypted link
}

// Cluster holds the components that a Manager acts on.
type Cluster struct {
	Mesh      *mesh.Mesh
	Directory *peers.Directory
	Links     *peers.Table
	Drops     *report.Drops
	Logger    *slog.Logger
	// Owners knows the name of every node that has written data, including nodes that
	// left the member list long ago.
	Owners *keyspace.Owners
	// HasReplicas reports whether any strong keyspace has a replica on the server.
	HasReplicas func(server string) bool
	// Survey polls the servers for the state of all Raft groups. It returns nil if this
	// node is not a server.
	Survey func(context.Context) *health.Facts
	// ForceLeave removes a failed member from the cluster.
	ForceLeave func(ctx context.Context, name string) error
}

// NewManager returns a manager of the credentials.
func NewManager(credentials *Credentials, c Cluster) *Manager {
	return &Manager{Credentials: credentials, cluster: c}
}

// Run replicates the trust records (permissions, revocations and CA changes), renews
// the node's certificate, enrolls other nodes and removes revoked members, until ctx is done.
func (m *Manager) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { m.replicateRecords(ctx) })
	wg.Go(func() { m.renewLoop(ctx) })
	wg.Go(func() { m.watchLockout(ctx) })
	wg.Go(func() { m.serveEnrollments(ctx) })
	if m.opts.Server || m.vault.ID().Kind == trust.Server {
		wg.Go(func() { m.evictRevoked(ctx) })
	}
	wg.Wait()
}

// CheckClock returns an error that matches trust.ErrClock if this server's clock seems
// wrong. A token issued with a wrong clock would have a wrong validity period.
func (m *Manager) CheckClock() error {
	if c, ok := m.cluster.Mesh.ClockConflict(); ok && c.Ahead == 0 && m.cluster.Links.Len() == 0 {
		return fmt.Errorf("%w: it is more than %v ahead of the clock of node %s; correct it, or use another server", trust.ErrClock, mesh.MaxClockAhead, c.Peer)
	}
	return m.vault.CheckClock()
}

// ServerAddrs returns the mesh addresses of the other servers that are alive.
func (m *Manager) ServerAddrs() (addrs []string) {
	for _, member := range m.cluster.Directory.View().Others() {
		if member.IsServer() && member.Healthy() {
			addrs = append(addrs, member.Addr)
		}
	}
	return addrs
}

// isRunning reports whether a node with that name is alive or isolated.
func (m *Manager) isRunning(name string) bool {
	return name == m.opts.Name || m.cluster.Directory.View().Member(name).Responsive()
}

// isServerName reports whether name belongs to a server, running or not: a member with that
// name has the server role and has not left, or a strong keyspace has a replica there.
func (m *Manager) isServerName(name string) bool {
	member := m.cluster.Directory.View().Member(name)
	return m.cluster.HasReplicas(name) || member.IsServer() && !member.Left()
}
