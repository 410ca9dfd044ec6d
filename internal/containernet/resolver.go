package containernet

import (
	"context"
	"errors"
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
func (r Resolver) Serve(ctx context.Context, h Host, askers *Askers, listening func()) error {
	catalog := catalogCopy{askers: askers, gateway: h.Gateway()}
	catalog.aliases.Store(&aliasIndex{})
	server, err := dns.NewServer(dns.Options{
		Catalog: &catalog, Node: h.Name, Domain: r.Domain, Datacenter: r.Datacenter, ShortNames: true,
		Clients: func(from netip.Addr) bool {
			return h.Network.Range.Contains(from) || askers.self().Block().Contains(from)
		},
		Prepare: catalog.prepare, Exclusive: catalog.exclusive,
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
	// The named networks cannot rely on the gateway, which may exist only while the shared network has containers.
	namedUDP, namedTCP, err := r.Listen(ctx, netip.AddrPortFrom(h.TunnelAddr(), h.ResolverPort()))
	if err != nil {
		return errors.Join(err, udp.Close(), tcp.Close())
	}
	listening()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { catalog.follow(ctx, r.Catalog) })
	wg.Go(func() { server.Serve(ctx, namedUDP, namedTCP) })
	server.Serve(ctx, udp, tcp)
	return nil
}

// A catalogCopy is a dns.Catalog that holds the latest result from the agent.
type catalogCopy struct {
	askers  *Askers
	gateway netip.Addr // the source of the host's own queries
	latest  atomic.Pointer[services.Snapshot]
	aliases atomic.Pointer[aliasIndex]
}

// follow updates the copy until ctx is done. It keeps the old copy while the agent is
// down or has not synced.
func (c *catalogCopy) follow(ctx context.Context, catalog client.ServiceCatalog) {
	var instances []client.ServiceInstance
	for index := uint64(0); ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, catalogWait+callTimeout)
		result, err := catalog.Instances(limited, &client.ServiceQuery{Index: index, Wait: catalogWait})
		cancel()
		if err != nil {
			index = 0
		} else if result.Index == index {
			c.reindex(instances) // reservations expire
		} else {
			index, instances = result.Index, result.Instances
			c.reindex(instances)
			c.latest.Store(services.NewSnapshot(result))
		}
		_ = wait.Sleep(ctx, catalogDelay) // the loop checks ctx
	}
}

// reindex replaces the alias index. It must not be called concurrently.
func (c *catalogCopy) reindex(instances []client.ServiceInstance) {
	x := newAliasIndex(instances)
	x.reserve(c.aliases.Load(), time.Now())
	c.aliases.Store(&x)
}

// identify returns who has the address, according to the runtime or else the catalog.
func (c *catalogCopy) identify(from netip.Addr) (_ asker, known bool) {
	if a, ok := c.askers.identify(from); ok {
		return a, true
	}
	network, _ := c.askers.networkOf(from)
	if a, ok := c.aliases.Load().askers[from]; ok && a.networks[0] == network {
		return a, true
	}
	return asker{networks: []string{network}}, false
}

// prepare delays a query whose answer depends on who asks, until the runtime has said that. If it
// does not, the query fails rather than mix the containers of several projects.
func (c *catalogCopy) prepare(name string, from netip.Addr) func(context.Context) bool {
	if network, _ := c.askers.networkOf(from); !c.aliases.Load().dependsOnAsker(name, network) || c.askers.current(from) {
		return nil
	}
	return func(ctx context.Context) bool {
		c.askers.await(ctx, from)
		a, known := c.identify(from)
		return known || len(projectsOf(c.aliases.Load().lookup(name, a))) <= 1
	}
}

func (c *catalogCopy) aliased(name string, from netip.Addr) []client.ServiceInstance {
	if from == c.gateway {
		return c.aliases.Load().lookupOnHost(name)
	}
	a, _ := c.identify(from)
	return c.aliases.Load().lookup(name, a)
}

// exclusive reports whether a name can only mean containers: a qualified name, or a short one
// that is reserved or asked outside the shared network.
func (c *catalogCopy) exclusive(name string, from netip.Addr) bool {
	if name == "" || strings.Contains(name, ".") {
		return strings.HasSuffix(name, "."+NetworkName)
	}
	a, _ := c.identify(from)
	return !slices.Contains(a.networks, "") || c.aliases.Load().reserved(name, a)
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
