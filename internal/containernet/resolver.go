package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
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
	// OnEngineBridge reports whether an address is that of a container on one of the engine's own
	// networks. The resolver only forwards the queries of such a container.
	OnEngineBridge func(h Host, addr netip.Addr) bool
	// Dir is the state directory. CacheDir must not survive a reboot, after which the addresses may be long outdated.
	Dir, CacheDir string
	Logger        *slog.Logger
}

// forwardsFirst reports whether the forwarders take precedence for a container's host name or
// alias. A dotted one is often also a public name, such as that of a proxy in front of it.
func (r Resolver) forwardsFirst(name string) bool {
	return !r.ContainersFirst && strings.Contains(name, ".") && !strings.HasSuffix(name, "."+NetworkName)
}

// Serve has the signature of Options.ServeDNS. It answers from its own copy of the
// catalog, so names resolve while the agent restarts.
func (r Resolver) Serve(ctx context.Context, h Host, askers *Askers, listening func()) error {
	catalog := catalogCopy{
		askers: askers, gateway: h.Gateway(), replaced: make(chan struct{}, 1),
		domain: "." + strings.ToLower(strings.Trim(cmp.Or(r.Domain, dns.DefaultDomain), ".")),
	}
	server, err := dns.NewServer(dns.Options{
		Catalog: &catalog, Node: h.Name, Domain: r.Domain, Datacenter: r.Datacenter, ShortNames: true,
		Clients: func(from netip.Addr) bool {
			return !askers.outside(from) || r.OnEngineBridge(askers.self(), from)
		},
		Prepare: catalog.prepare, Exclusive: catalog.exclusive, ForwardOnly: catalog.forwardOnly,
		Aliases: func(name string, from netip.Addr) []client.ServiceInstance {
			if name == probeName {
				return []client.ServiceInstance{{Service: client.Service{Name: name, Address: h.Gateway().String()}}}
			}
			return catalog.aliased(name, from)
		},
		ForwardFirst: func(name string, from netip.Addr) bool {
			return r.forwardsFirst(name) || catalog.generated(name, from)
		},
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
		return usererr.Advised(fmt.Errorf("%w; if another program listens on all addresses, restrict it to other interfaces", err))
	}
	// The named networks cannot rely on the gateway, which may exist only while the shared network has containers.
	namedUDP, namedTCP, err := r.Listen(ctx, netip.AddrPortFrom(h.TunnelAddr(), h.ResolverPort()))
	if err != nil {
		return errors.Join(err, udp.Close(), tcp.Close())
	}
	r.restore(ctx, h, &catalog)
	listening()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { catalog.follow(ctx, r.Catalog) })
	wg.Go(func() { r.save(ctx, h, &catalog) })
	wg.Go(func() { server.Serve(ctx, namedUDP, namedTCP) })
	server.Serve(ctx, udp, tcp)
	return nil
}

// A catalogCopy is a dns.Catalog that holds the latest result from the agent.
type catalogCopy struct {
	askers   *Askers
	gateway  netip.Addr    // the source of the host's own queries
	domain   string        // of the services, with a leading dot
	replaced chan struct{} // wakes Resolver.save

	cache   atomic.Pointer[catalogCache]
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
			c.reindex(instances) // former names expire
		} else {
			c.askers.awaitOwners(ctx)
			index, instances = result.Index, result.Instances
			c.replace(result)
		}
		_ = wait.Sleep(ctx, catalogDelay) // the loop checks ctx
	}
}

// replace must not be called concurrently.
func (c *catalogCopy) replace(all client.ServiceResult) {
	c.reindex(all.Instances)
	c.latest.Store(services.NewSnapshot(all))
	c.cache.Store(&catalogCache{catalogCacheFormat, all.Instances, all.Nodes})
	wait.Notify(c.replaced)
}

// reindex replaces the alias index. It must not be called concurrently.
func (c *catalogCopy) reindex(instances []client.ServiceInstance) {
	x := newAliasIndex(instances)
	x.own = c.aliases.Load().own.update(&x, time.Now())
	c.askers.names.noteCatalog(x)
	c.aliases.Store(&x)
}

// index returns the alias index, with the current owners of the names and their claims.
func (c *catalogCopy) index() aliasIndex {
	x := *c.aliases.Load()
	x.owners, x.claims = c.askers.names.load()
	return x
}

// identify returns who has the address, according to the runtime or else the catalog.
func (c *catalogCopy) identify(from netip.Addr) (_ asker, known bool) {
	if from = c.askers.canonical(from); c.askers.outside(from) {
		return asker{}, true
	}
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
	if !c.askers.outside(from) {
		return c.awaitAsker(name, from)
	}
	if x := c.index(); len(x.scopesOf(name)) == 0 && !x.stoppedInProject(name) && !x.services[name] && qualifierOf(name) == "" && !strings.HasSuffix(name, c.domain) {
		return nil
	}
	// The container may have just started, and also be on one of meshkv's networks. It needs its routes
	// before the answer, or it would connect from the wrong address, and wait for that to time out.
	return func(ctx context.Context) bool {
		_ = c.askers.route(ctx) // it reports its error
		await := c.awaitAsker(name, c.askers.canonical(from))
		return await == nil || await(ctx)
	}
}

func (c *catalogCopy) awaitAsker(name string, from netip.Addr) func(context.Context) bool {
	network, _ := c.askers.networkOf(from)
	x := c.index()
	// Whether an unknown short name is forwarded depends on the asker's other networks and its dependencies.
	unknown := network != "" && len(x.scopes[name]) == 0 && !strings.Contains(name, ".") && name != probeName
	if !x.dependsOnAsker(name, network) && !unknown && !c.internal(network) || c.askers.current(from) {
		return nil
	}
	return func(ctx context.Context) bool {
		c.askers.await(ctx, from)
		a, known := c.identify(from)
		x := c.index()
		found := x.lookup(name, a)
		mayBeStopped := x.stoppedInProject(name) && (len(found) > 0 || x.services[name])
		return known || len(projectsOf(found)) <= 1 && !mayBeStopped
	}
}

func (c *catalogCopy) aliased(name string, from netip.Addr) []client.ServiceInstance {
	if from == c.gateway {
		return c.usable(c.index().lookupOnHost(name))
	}
	a, _ := c.identify(from)
	return c.usable(c.index().lookup(name, a))
}

// generated reports whether the asker gets a name only as NAME.NETWORK, and not as an alias that a user has chosen.
func (c *catalogCopy) generated(name string, from netip.Addr) bool {
	a, _ := c.identify(from)
	_, network := cutNetwork(name)
	return network != "" && slices.Contains(a.networks, network) && len(c.index().lookupExact(name, a)) == 0
}

// usable omits the instances to which a name should not lead.
func (c *catalogCopy) usable(instances []client.ServiceInstance) []client.ServiceInstance {
	return withoutUnreachable(withoutStarting(c.askers.quarantine.withoutOutdated(instances)))
}

// withoutUnreachable omits the instances that are only presumed alive, if a healthy one is left. The catalog does
// that within one service, but the replicas behind an alias are services with different names.
func withoutUnreachable(instances []client.ServiceInstance) []client.ServiceInstance {
	if !slices.ContainsFunc(instances, services.PresumedAlive) {
		return instances
	}
	if rest := slices.DeleteFunc(slices.Clone(instances), services.PresumedAlive); slices.ContainsFunc(rest, isHealthy) {
		return rest
	}
	return instances
}

func (c *catalogCopy) internal(network string) bool {
	return slices.Contains(c.askers.self().Policy.Internal, network)
}

// exclusive reports whether a name can only mean containers, and so is not forwarded.
func (c *catalogCopy) exclusive(name string, from netip.Addr) bool {
	a, _ := c.identify(from)
	x, shared := c.index(), slices.Contains(a.networks, "")
	switch {
	case strings.HasSuffix(name, "."+NetworkName):
		return true
	case !slices.ContainsFunc(a.networks, func(n string) bool { return !c.internal(n) }) && !c.askers.hasOutlet(from):
		return true // a query would be a way out
	case len(a.networks) == 0:
		return false
	case name == "" || strings.Contains(name, "."):
		return x.isOwn(name, a.networks) && !mayBePublic(name)
	case c.latest.Load() == nil || x.belongsToProject(name, a):
		return true
	}
	own := x.isOwn(name, a.networks) || a.networks[0] != "" && slices.Contains(a.dependsOn, name)
	return own && !(shared && x.services[name])
}

// forwardOnly reports whether the service catalog is hidden from a query: its short names outside the
// shared network, and all of it outside meshkv's networks.
func (c *catalogCopy) forwardOnly(name string, from netip.Addr) bool {
	a, _ := c.identify(from)
	return len(a.networks) == 0 || !slices.Contains(a.networks, "") && !strings.Contains(name, ".") && "."+name != c.domain
}

func (c *catalogCopy) Instances(service string) ([]client.ServiceInstance, error) {
	if s := c.latest.Load(); s != nil {
		instances, err := s.Instances(service)
		return c.usable(instances), err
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
