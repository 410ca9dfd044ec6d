package containernet

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Container is a running container on one network, as its runtime describes it. A container
// on several networks has one such entry for each.
type Container struct {
	ID         string    // empty with CNI
	Created    time.Time // zero if it is unknown
	Name       string
	Network    string // empty for the shared network
	Addr       netip.Addr
	Aliases    []string // its other names on the network, including the host name
	Project    string   // its Compose project, if any
	DependsOn  []string // the services of its project that Compose starts beside it
	Unhealthy  bool     // it is paused, or its health check fails
	Starting   bool     // it has WaitHealthyLabel, and its health check has not passed yet
	Ports      []Port   // its side of the published ports, if known
	ResolvConf string   // path of its resolv.conf on the host, if known
}

// A Port is a port of a container.
type Port struct {
	Protocol string // tcp, udp or sctp
	Number   uint16
}

// WaitHealthyLabel, with the value true, keeps a starting container out of the DNS answers that have a healthy one.
const WaitHealthyLabel = "io.meshkv.wait-healthy"

// An Attachment is the connection of a network namespace to one of the bridges. The kernel knows
// it even while the runtime is down.
type Attachment struct {
	Addr  netip.Addr
	Netns string // path of the namespace
	// Misrouted means that packets for other hosts leave through another network. Engines
	// give the default route to only one of a container's networks.
	Misrouted bool
	// WrongExit means that replies to the outside leave through another network than the request
	// came from, or that an internal network has the default route although another could.
	WrongExit bool
	// Others are the namespace's addresses on the engine's own networks.
	Others []netip.Addr
	// HairpinErr is the reason why the host cannot set up the replies of the namespace's published
	// UDP ports to clients on its other networks. AddRoutes cannot correct it.
	HairpinErr error
}

// A Bridge is the kernel's side of one host's containers. It is safe for concurrent use.
type Bridge interface {
	// Isolate installs or repairs the firewall and routing rules of h, including the redirection
	// of DNS queries, and describes the changes that it made. It needs no tunnel.
	Isolate(ctx context.Context, h Host) (changes []string, err error)
	// CloseInternal keeps the internal networks of h closed even without the firewall. Only they depend on its success.
	CloseInternal(h Host) (changed bool, err error)
	// CheckInternal returns an error if the kernel lacks what CloseInternal needs. It changes nothing.
	CheckInternal() error
	// WatchKernel calls changed once it is watching, and whenever the work of Isolate or
	// Kernel.Configure may need a repair, until ctx is done.
	WatchKernel(ctx context.Context, changed func()) error
	// Attachments lists the namespaces on the bridges, and reports whether it could enter all of them.
	Attachments(h Host) (_ []Attachment, complete bool, err error)
	// AddRoutes routes each network of the namespace of a through its bridge, and then DNSAddr.
	// It also corrects a.WrongExit.
	AddRoutes(h Host, a Attachment) error
	// AllowsOnlyPort53 reports whether a firewall that the daemon cannot override has an
	// exception for port 53, which version 0.3 used, and none for DNSPort.
	AllowsOnlyPort53(ctx context.Context) bool
	// HoldDNS makes sure that the queries that another name server could answer are no longer
	// redirected once release is called, or this process dies. Containers that inherited the host's
	// name servers then reach them directly, and an older version of meshkv can bind port 53.
	HoldDNS(h Host) (release func() error, err error)
}

// followRuntime runs the tasks that concern this host's containers, until ctx is done. A new
// container needs its routes and its first DNS answer at once, so neither waits for the agent, or
// for a network that is being created.
func (d *daemon) followRuntime(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	listing, names, allNames, gateways := d.askers.listing, make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	ready := sync.OnceFunc(func() { d.Ready(d.self()) })
	wg.Go(func() { // syncNetworks has a timeout for each network
		repeat(ctx, d.networks, runtimeInterval, func(context.Context) error { return d.syncNetworks(ctx, ready) })
	})
	wg.Go(func() { repeat(ctx, d.containerRoutes, runtimeInterval, d.routeContainers) })
	wg.Go(func() {
		repeat(ctx, listing, runtimeInterval, func(ctx context.Context) error {
			defer wait.Notify(names)
			defer wait.Notify(allNames)
			defer wait.Notify(gateways)
			return d.listContainers(ctx)
		})
	})
	wg.Go(func() { repeat(ctx, allNames, auditInterval, d.listNames) }) // stopped containers must not delay the running ones
	wg.Go(func() { repeat(ctx, gateways, auditInterval, d.repairGateways) })
	recheck := time.AfterFunc(runtimeInterval, func() { wait.Notify(names) })
	defer recheck.Stop()
	wg.Go(func() {
		repeat(ctx, names, runtimeInterval, func(ctx context.Context) error { return d.syncNames(ctx, recheck) })
	})
	relist := time.AfterFunc(relistDelay, func() {
		wait.Notify(listing)
		if d.Runtime.Spec().Kind == CNI { // a reservation may have to be freed
			wait.Notify(d.kernelEvents)
		}
	})
	defer relist.Stop()
	changed := func() {
		d.askers.expire()
		relist.Reset(relistDelay)
		for _, task := range []chan struct{}{d.containerRoutes, listing, d.networks} {
			wait.Notify(task)
		}
	}
	d.keepRunning(ctx, "events", func(working func()) error {
		defer changed() // the runtime may have stopped its containers
		return d.Runtime.Watch(ctx, func() { working(); changed() })
	})
}

// listContainers passes the runtime's containers to d.askers.
func (d *daemon) listContainers(ctx context.Context) error {
	generation := d.askers.generation()
	containers, err := runningContainers(ctx, d.Options, d.self())
	answered := err == nil
	d.noteOccupants(containers, answered)
	if answered {
		err = d.listInternalSubnets(ctx)
	}
	d.report(ctx, "containers", err)
	// A container on several networks must have the routes of each before it uses a name, or has one.
	seen := map[string]bool{}
	for _, c := range containers {
		seen[c.Name] = true
	}
	if len(seen) < len(containers) || len(d.self().Policy.Internal) > 0 { // Askers.hasOutlet also needs the pass
		_ = d.routeContainers(ctx) // it reports its error, and its own task retries
	}
	d.askers.update(generation, containers, answered)
	wait.Notify(d.isolation)
	wait.Notify(d.containerRoutes) // they depend on the published ports
	return err
}

func (d *daemon) listInternalSubnets(ctx context.Context) error {
	subnets, err := d.Runtime.InternalSubnets(ctx)
	if err == nil {
		d.askers.setInternalSubnets(subnets)
	}
	return err
}

func (d *daemon) repairGateways(ctx context.Context) (err error) {
	if _, answered := d.askers.listed(); answered { // listContainers reports a runtime that is down
		err = d.Runtime.RepairGateways(ctx, d.self())
	}
	d.report(ctx, "Swarm gateways", err)
	return err
}

// syncNames publishes the names of the containers. The timer calls it again.
func (d *daemon) syncNames(ctx context.Context, recheck *time.Timer) error {
	registered, err := registeredContainers(ctx, d.Catalog)
	containers, answered := d.askers.listed() // after the call, which may have waited for the agent
	if err == nil && answered {
		d.scheduleClosure(d.quarantine.notePublishing(containers, time.Now()))
		err = replaceNames(ctx, d.Catalog, registered, containers, d.Logger)
	} else if err == nil {
		err = d.withdrawStopped(ctx, registered)
	}
	err = errors.Join(err, d.savePublished())
	d.report(ctx, "names", err)
	return errors.Join(err, d.reviewQuarantine(ctx, recheck))
}

// withdrawStopped deregisters the containers that have left the bridge, while the runtime
// does not answer. The others keep their names: they outlive podman's service, and a
// Docker daemon with live-restore.
func (d *daemon) withdrawStopped(ctx context.Context, registered map[string]client.ServiceInstance) error {
	attached, complete, err := d.Bridge.Attachments(d.self())
	if !complete {
		return err
	}
	for id, i := range registered {
		if slices.ContainsFunc(attached, func(a Attachment) bool { return a.Addr.String() == i.Service.Address }) {
			delete(registered, id)
		}
	}
	return deregister(ctx, d.Catalog, registered)
}

// routeContainers repairs the routes of the containers that are also on other networks.
// Concurrent calls share a pass that has started after all of them.
func (d *daemon) routeContainers(ctx context.Context) error {
	before := d.routing.passes.Load()
	d.routing.Lock()
	defer d.routing.Unlock()
	if d.routing.passes.CompareAndSwap(before, before+1) {
		d.routing.err = d.routeAttached(ctx)
	}
	return d.routing.err
}

func (d *daemon) routeAttached(ctx context.Context) error {
	self := d.self()
	self.Containers, _ = d.askers.listed()
	self.LeadsOutside = d.askers.leadsOutside
	attached, _, err := d.Bridge.Attachments(self) // "net status" names a container that remains misrouted
	for _, a := range attached {
		if a.HairpinErr != nil && !d.routing.hairpinWarned {
			d.routing.hairpinWarned = true
			d.Logger.Warn("published UDP ports may not answer clients on a container's other networks, because nftables is unavailable; "+
				"install nft, on Linux 5.4 or later, and restart 'meshkv net run'", "container", a.Addr, "err", a.HairpinErr)
		}
		if !a.Misrouted && !a.WrongExit {
			continue
		}
		if failed := d.Bridge.AddRoutes(self, a); !errors.Is(failed, fs.ErrNotExist) { // unless it has just stopped
			err = errors.Join(err, failed)
		}
	}
	d.askers.noteAttached(attached)
	d.report(ctx, "container routes", err)
	return err
}

// containersOf lists the containers of r, within callTimeout.
func containersOf(ctx context.Context, r Runtime, h Host) ([]Container, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return r.Containers(ctx, h)
}

// runningContainers is like containersOf, but omits the reservations that remain if a CNI client
// does not call DEL, for example because it has crashed.
func runningContainers(ctx context.Context, o Options, h Host) ([]Container, error) {
	containers, err := containersOf(ctx, o.Runtime, h)
	if len(containers) == 0 || o.Runtime.Spec().Kind != CNI {
		return containers, err
	}
	attached, complete, err := o.Bridge.Attachments(h)
	return slices.DeleteFunc(containers, func(c Container) bool {
		return complete && !slices.ContainsFunc(attached, func(a Attachment) bool { return a.Addr == c.Addr })
	}), err
}
