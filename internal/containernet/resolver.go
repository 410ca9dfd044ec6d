package containernet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/internal/services"
)

const (
	dnsPort    = 53
	resolvConf = "/etc/resolv.conf"
	// catalogWait limits one blocking query of the catalog.
	catalogWait = time.Minute
	// catalogDelay is the pause between two copies of the catalog. It bounds the work that
	// a busy catalog causes.
	catalogDelay = 100 * time.Millisecond
)

// A Resolver serves DNS to the containers of one host.
type Resolver struct {
	Catalog client.ServiceCatalog
	// Listen binds UDP and TCP at an address that the host may not have yet.
	Listen func(ctx context.Context, addr netip.AddrPort) (*net.UDPConn, net.Listener, error)
	// Domain and Datacenter are as in [dns.Options].
	Domain, Datacenter string
	// Forwarders resolve the names that are not in the catalog. Default: the name servers
	// in /etc/resolv.conf, which is read for each query.
	Forwarders []netip.AddrPort
}

// Serve has the signature of Options.ServeDNS. It answers from its own copy of the
// catalog, so names resolve while the agent restarts.
func (r Resolver) Serve(ctx context.Context, h Host, listening func()) error {
	addr := netip.AddrPortFrom(h.Gateway(), dnsPort)
	var catalog catalogCopy
	server, err := dns.NewServer(dns.Options{
		Catalog: &catalog, Node: h.Name, Domain: r.Domain, Datacenter: r.Datacenter, ShortNames: true, Clients: h.Network.Range,
		Forwarders: func() []netip.AddrPort {
			if len(r.Forwarders) > 0 {
				return r.Forwarders
			}
			return slices.DeleteFunc(dns.ResolvConf(resolvConf), func(a netip.AddrPort) bool { return a == addr })
		},
	})
	if err != nil {
		return err
	}
	udp, tcp, err := r.Listen(ctx, addr)
	if err != nil {
		return fmt.Errorf("%w; if another DNS server listens on all addresses, restrict it to other interfaces", err)
	}
	listening()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { catalog.follow(ctx, r.Catalog) })
	server.Serve(ctx, udp, tcp)
	return nil
}

// A catalogCopy is a dns.Catalog that holds the latest result from the agent.
type catalogCopy struct {
	latest atomic.Pointer[services.Snapshot]
}

// follow updates the copy until ctx is done. It keeps the old copy while the agent is
// down or has not synced.
func (c *catalogCopy) follow(ctx context.Context, catalog client.ServiceCatalog) {
	for index := uint64(0); ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, catalogWait+callTimeout)
		result, err := catalog.Instances(limited, &client.ServiceQuery{Index: index, Wait: catalogWait})
		cancel()
		if err != nil {
			index = 0
		} else if result.Index != index {
			index = result.Index
			c.latest.Store(services.NewSnapshot(result))
		}
		_ = wait.Sleep(ctx, catalogDelay) // the loop checks ctx
	}
}

func (c *catalogCopy) Instances(service string) ([]client.ServiceInstance, error) {
	if s := c.latest.Load(); s != nil {
		return s.Instances(service)
	}
	return nil, client.ErrJoining
}

func (c *catalogCopy) Node(name string) (client.ServiceNode, bool, error) {
	if s := c.latest.Load(); s != nil {
		return s.Node(name)
	}
	return client.ServiceNode{}, false, client.ErrJoining
}

func (c *catalogCopy) ByAddress(ip netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error) {
	if s := c.latest.Load(); s != nil {
		return s.ByAddress(ip)
	}
	return nil, nil, client.ErrJoining
}

func (c *catalogCopy) Below(name string) (services, nodes []string) {
	if s := c.latest.Load(); s != nil {
		return s.Below(name)
	}
	return nil, nil
}
