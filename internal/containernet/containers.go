package containernet

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Container is a running container on the network, as its runtime describes it.
type Container struct {
	Name       string
	Addr       netip.Addr
	Aliases    []string // its other names on the network, including the host name
	Project    string   // its Compose project, if any
	Unhealthy  bool     // its health check fails
	ResolvConf string   // path of its resolv.conf on the host, if known
}

// An Attachment is a network namespace that is connected to the bridge. The kernel knows
// it even while the runtime is down.
type Attachment struct {
	Addr  netip.Addr
	Netns string // path of the namespace
	// Misrouted means that packets for other hosts leave through another network. Engines
	// give the default route to only one of a container's networks.
	Misrouted bool
}

// A Bridge is the kernel's side of one host's containers. It is safe for concurrent use.
type Bridge interface {
	// Attachments lists the namespaces on the bridge, and reports whether it could enter all of them.
	Attachments(h Host) (_ []Attachment, complete bool, err error)
	// AddRoutes routes the network's range and DNSAddr through the bridge, in the namespace of a.
	AddRoutes(h Host, a Attachment) error
	// AllowsOnlyPort53 reports whether a firewall that the daemon cannot override has an
	// exception for port 53, which version 0.3 used, and none for DNSPort.
	AllowsOnlyPort53(ctx context.Context) bool
	// ReleaseDNS stops redirecting the queries that another name server could answer.
	// Kernel.Configure redirects them again.
	ReleaseDNS(ctx context.Context, h Host) error
}

// followRuntime runs the tasks that concern this host's containers, until ctx is done.
func (d *daemon) followRuntime(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	names, routes := make(chan struct{}, 1), make(chan struct{}, 1)
	ready := sync.OnceFunc(func() { d.Ready(d.self()) })
	wg.Go(func() {
		repeat(ctx, names, runtimeInterval, func(ctx context.Context) error { return d.syncRuntime(ctx, ready) })
	})
	// A new container needs its routes at once, so this task waits for neither the runtime nor the agent.
	wg.Go(func() { repeat(ctx, routes, runtimeInterval, d.routeContainers) })
	d.keepRunning(ctx, "events", func(working func()) error {
		defer wait.Notify(names) // the runtime may have stopped its containers
		return d.Runtime.Watch(ctx, func() { working(); wait.Notify(routes); wait.Notify(names) })
	})
}

// syncRuntime creates the runtime's network if it is missing, calls ready, and
// publishes the names of the containers.
func (d *daemon) syncRuntime(ctx context.Context, ready func()) error {
	exists, err := d.Runtime.Inspect(ctx, d.self())
	if !exists && err == nil {
		reply := make(chan error, 1)
		select {
		case d.create <- reply:
			err = <-reply
		case <-ctx.Done():
			err = ctx.Err()
		}
		exists = err == nil
	}
	d.report(ctx, "runtime", err)
	if !exists {
		d.report(ctx, "names", d.withdrawStopped(ctx))
		return err
	}
	ready()
	containers, err := d.Runtime.Containers(ctx)
	if err == nil {
		subnet := d.self().Subnet
		err = publishNames(ctx, d.Catalog, slices.DeleteFunc(containers, func(c Container) bool { return !subnet.Contains(c.Addr) }), d.Logger)
	}
	d.report(ctx, "names", err)
	return err
}

// withdrawStopped deregisters the containers that have left the bridge, while the runtime
// does not answer. The others keep their names: they outlive podman's service, and a
// Docker daemon with live-restore.
func (d *daemon) withdrawStopped(ctx context.Context) error {
	attached, complete, err := d.Bridge.Attachments(d.self())
	if !complete {
		return err
	}
	registered, err := registeredContainers(ctx, d.Catalog)
	if err != nil {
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
func (d *daemon) routeContainers(ctx context.Context) error {
	self := d.self()
	attached, _, err := d.Bridge.Attachments(self) // "net status" names a container that remains misrouted
	for _, a := range attached {
		if !a.Misrouted {
			continue
		}
		if failed := d.Bridge.AddRoutes(self, a); !errors.Is(failed, fs.ErrNotExist) { // unless it has just stopped
			err = errors.Join(err, failed)
		}
	}
	d.report(ctx, "container routes", err)
	return err
}

// releaseDNS runs when the daemon stops. Containers that inherited the host's name
// servers then reach them directly, and an older version of meshkv can bind port 53.
func (d *daemon) releaseDNS(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	if err := d.Bridge.ReleaseDNS(ctx, d.self()); err != nil {
		d.Logger.Warn("cannot stop redirecting DNS queries", "err", err)
	}
}

// containersOf lists the containers of r, within callTimeout.
func containersOf(ctx context.Context, r Runtime) ([]Container, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return r.Containers(ctx)
}
