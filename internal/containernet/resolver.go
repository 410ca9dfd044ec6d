package containernet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/internal/services"
)

const (
	// DNSPort is the usual port of the resolver, to which the firewall redirects port 53.
	// Binding that port would keep containers from publishing it.
	DNSPort    = 7953
	resolvConf = "/etc/resolv.conf"
	// catalogWait limits one blocking query of the catalog.
	catalogWait = time.Minute
	// catalogDelay is the pause between two copies of the catalog. It bounds the work that
	// a busy catalog causes.
	catalogDelay = 100 * time.Millisecond
)

// DNSAddr is the address of the resolver on every host, beside the host's gateway.
var DNSAddr = netip.AddrFrom4([4]byte{169, 254, 79, 53})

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
	// ContainersFirst lets a container's dotted host name or alias hide the same name of the
	// forwarders.
	ContainersFirst bool
}

// forwardsFirst reports whether the forwarders take precedence for a container's host name or
// alias. A dotted one is often also a public name, such as that of a proxy in front of it.
func (r Resolver) forwardsFirst(name string) bool {
	return !r.ContainersFirst && strings.Contains(name, ".") && !strings.HasSuffix(name, "."+NetworkName)
}

// Serve has the signature of Options.ServeDNS. It answers from its own copy of the
// catalog, so names resolve while the agent restarts.
func (r Resolver) Serve(ctx context.Context, h Host, listening func()) error {
	var catalog catalogCopy
	server, err := dns.NewServer(dns.Options{
		Catalog: &catalog, Node: h.Name, Domain: r.Domain, Datacenter: r.Datacenter, ShortNames: true, Clients: h.Network.Range,
		Aliases: func(name string, from netip.Addr) []client.ServiceInstance {
			if name == probeName {
				return []client.ServiceInstance{{Service: client.Service{Name: name, Address: h.Gateway().String()}}}
			}
			return catalog.aliased(name, from)
		},
		ForwardFirst: r.forwardsFirst,
		Forwarders: func() []netip.AddrPort {
			if len(r.Forwarders) > 0 {
				return r.Forwarders
			}
			return slices.DeleteFunc(dns.ResolvConf(resolvConf), func(a netip.AddrPort) bool { return a.Addr() == h.Gateway() || a.Addr() == DNSAddr })
		},
	})
	if err != nil {
		return err
	}
	udp, tcp, err := r.Listen(ctx, netip.AddrPortFrom(h.Gateway(), h.ResolverPort()))
	if err != nil && h.bindsPort53 {
		return fmt.Errorf("%w; allow TCP and UDP port %d from %s in the nftables firewall, and restart 'meshkv net run'", err, DNSPort, BridgeName)
	} else if err != nil {
		return fmt.Errorf("%w; if another program listens on all addresses, restrict it to other interfaces", err)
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
	latest  atomic.Pointer[services.Snapshot]
	aliases atomic.Pointer[aliasIndex]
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
			c.aliases.Store(new(newAliasIndex(result.Instances)))
			c.latest.Store(services.NewSnapshot(result))
		}
		_ = wait.Sleep(ctx, catalogDelay) // the loop checks ctx
	}
}

func (c *catalogCopy) aliased(name string, from netip.Addr) []client.ServiceInstance {
	if x := c.aliases.Load(); x != nil {
		return x.lookup(name, from)
	}
	return nil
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
