package node

import (
	"context"
	"fmt"
	"net"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/services/hold"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/route"
)

// Services returns the service catalog. Services that are registered through it belong to
// this node.
func (n *Node) Services() client.ServiceCatalog {
	return client.ServicesOf(n.router.ApplicationCaller(n.serve.local))
}

// DeclareServices replaces the services and checks that come from service files. It exists
// for "meshkv agent", and is not covered by the compatibility promise.
func (n *Node) DeclareServices(d *services.Declarations) (changed bool, err error) {
	return n.services.Declare(d)
}

// OfferService keeps s registered until ctx is done, except while a client uses its name or its
// ID. It exists for "meshkv agent", and is not covered by the compatibility promise.
func (n *Node) OfferService(ctx context.Context, s client.Service, isOffered func(*client.Service) bool) error {
	return n.services.Offer(ctx, s, isOffered)
}

// ServiceBridge returns the means to publish the services of a Consul agent as this node's. It exists
// for "meshkv agent", and is not covered by the compatibility promise.
func (n *Node) ServiceBridge() services.Bridge { return n.services.Bridge() }

// Hold creates an entry that exists until the hold is closed or the node stops. If the
// process dies, other nodes notice when the node counts as failed: a held key is then
// hidden, and a held service is critical. ctx limits only the creation.
func (n *Node) Hold(ctx context.Context, e client.HoldEntry) (client.Hold, error) {
	h, err := n.holds.Open(ctx, e)
	if err != nil {
		return nil, n.router.ForApplication(err)
	}
	return applicationHold{h, n.router}, nil
}

// An applicationHold converts the error with which a hold has ended; see route.Router.ForApplication.
type applicationHold struct {
	client.Hold
	router *route.Router
}

func (h applicationHold) Err() error { return h.router.ForApplication(h.Hold.Err()) }

// openServices builds the service catalog.
func (n *Node) openServices() (err error) {
	host := replicas.NewServiceHost(replicas.ServiceHostConfig{
		Mesh: n.mesh, Replicas: n.replicas, Directory: n.directory,
	})
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	if n.cfg.Network != nil {
		dial = n.cfg.Network.DialTCP
	}
	agent, mayBridge := n.cfg.Agent.(services.BridgeHost)
	n.services, err = services.New(services.Config{
		Self:        services.Member{Name: n.cfg.Name, Address: host.Address(), Zone: n.cfg.Zone, Inc: n.Inc(), Status: client.MemberAlive},
		Meta:        n.cfg.Meta,
		Dir:         n.inDir(services.DirName),
		Cluster:     host,
		Bridged:     mayBridge && agent.Bridges(),
		Level:       n.upgraded.Level,
		CheckMemory: n.capacity.Memory.Check,
		CheckDisk:   n.capacity.Disk.Check,
		MarkDisk: func() func(context.Context) error {
			ticket := n.writer.Bound(0)
			return func(ctx context.Context) error { return n.writer.WaitIfRoom(ctx, ticket) }
		},
		Dial:   dial,
		Logger: n.log,
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	n.directory.Describe(func(r *peers.Record) { r.Meta = n.services.NodeMeta() })
	return nil
}

// newHolds returns the table of holds. The router must exist.
func newHolds(n *Node) *hold.Table {
	return hold.NewTable(hold.Config{
		Node:     n.cfg.Name,
		Services: n.services,
		Cluster:  n,
		IsStrong: func(ctx context.Context, name string) bool {
			return n.replicas.AwaitDiscovery(ctx, name) == nil && n.IsStrong(name)
		},
		Replicates: n.replicas.Wants,
		Quiet:      n.cfg.QuietHolds,
		Logger:     n.log,
	})
}
