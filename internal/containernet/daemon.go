package containernet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

const (
	// repairInterval is how soon the daemon retries a task that failed.
	repairInterval = 2 * time.Second
	// runtimeInterval is how often the daemon queries a runtime that reports no events.
	runtimeInterval = 15 * time.Second
	// confirmInterval is how often the daemon checks its allocation in the pool.
	confirmInterval = time.Minute
	// callTimeout limits one attempt of a task.
	callTimeout = 10 * time.Second
	// lockTimeout is how long Run waits for the lock, which [Running] holds for a moment.
	lockTimeout = time.Second
)

// errLeaving stops the daemon when Leave starts.
var errLeaving = errors.New("the host is leaving the network")

// Options configure [Run] and [Leave].
type Options struct {
	Cluster client.Cluster // the agent on this host
	Kernel  Kernel
	Bridge  Bridge // normally the same system as Kernel
	Runtime Runtime
	Catalog client.ServiceCatalog // of the same agent
	Dir     string                // state directory
	Logger  *slog.Logger

	// The remaining fields apply only to Run.

	// Connect waits until Cluster may be used. Until then, the calls of Catalog wait. Run
	// may call Connect again, but not concurrently.
	Connect func(context.Context) error
	// Agent is the same agent as Cluster.
	Agent client.Caller
	// Hold holds a key at that agent.
	Hold func(context.Context, client.HoldEntry) (client.Hold, error)
	// WireGuard is the device that the host uses if the network's tunnel is WireGuard.
	WireGuard WireGuardDevice
	// Underlay is the interface or local address of the tunnel endpoint. Default: the
	// address that the agent advertises.
	Underlay string
	// MTU is the containers' MTU. Default: the largest that the underlay allows.
	MTU int
	// AnySource sets Host.AnySource. Default: the value of the last run, and false for a new host.
	AnySource *bool
	// AllowedRoutes sets Policy.AllowedRoutes.
	AllowedRoutes []netip.Prefix
	// NoRelay sets Reach.NoRelay.
	NoRelay bool
	// Refusal returns why the cluster has refused this machine's agent, if that has the given name, or "".
	Refusal func(node string) string
	// RequireWireGuard makes the host use WireGuard even if the network is set to VXLAN.
	RequireWireGuard bool
	// ServeDNS serves DNS for the containers of h until ctx is done. It calls listening
	// once it has bound its port. The daemon calls ServeDNS again if it fails.
	ServeDNS func(ctx context.Context, h Host, askers *Askers, listening func()) error
	// Ready is called once, when containers can use the network.
	Ready func(Host)
}

// A daemon keeps one host in the network. Each of its tasks has its own goroutine, so
// that an unreachable agent, quorum or runtime delays only the task that needs it.
type daemon struct {
	Options
	stop context.CancelCauseFunc
	ks   client.Keyspace // set before the tasks that use the agent start

	// Each channel wakes a task: maintainKernel, maintainPeers, announce, confirm and saveRoster.
	routes, peers, announcement, allocation, saving chan struct{}
	// These wake followDefinitions, maintainIsolation, syncNetworks and routeContainers.
	binding, isolation, networks, containerRoutes chan struct{}
	// kernelEvents wakes followKernel, which has maintainIsolation and maintainKernel check everything.
	kernelEvents, repairRules, repairTunnel chan struct{}
	// writeRejected makes holdPresence release its key, because the record cannot report that problem.
	writeRejected chan struct{}
	// create passes requests to create the runtime's network to the goroutine that owns
	// the kernel, which replies on the given channel.
	create chan chan error

	useWireGuard         atomic.Bool            // Kernel.Configure has run for WireGuard
	agentAbsent          atomic.Bool            // see noteAbsences
	announced            atomic.Pointer[[]byte] // the record that announce wrote last
	signature, extension signature              // owned by announce
	rejectionLogged      bool                   // owned by announce

	named      atomic.Pointer[client.Map] // the definitions; nil until the agent answers
	isolated   atomic.Pointer[[]Segment]  // the named networks whose rules the kernel has
	askers     *Askers
	quarantine *quarantine // that of askers

	// syncNetworks owns these.
	ownNetworks     []OwnNetwork              // present and removed
	reconnectFailed map[string]bool           // the networks whose failure is logged
	unknownLogged   map[StoppedContainer]bool // see warnIfUnknown

	rosterMu     sync.Mutex  // protects the fields below; acquired before mu
	hosts        *client.Map // nil until its first snapshot is complete
	roster       *roster
	rejected     map[string]error // by the roster's last update
	trustVersion string           // of the roster's verifier; empty until the agent has answered

	routing struct { // of routeContainers
		sync.Mutex    // held during a pass; protects err and hairpinWarned
		passes        atomic.Uint64
		err           error
		hairpinWarned bool
	}

	stateMu sync.Mutex // serializes changeState; acquired before mu

	mu       sync.Mutex // protects the fields below
	state    State
	admitted []Host                 // by the roster's last update; never modified
	problems map[string]error       // the current error of each failing task
	names    NetworkNames           // nil until the runtime has answered; never modified
	links    []int                  // as in wireguard.Plan; nil until they are known
	paths    map[int]int            // as in wireguard.Plan; never modified
	measured wireguard.Measurements // as in wireguard.Plan; never modified
}

// Run joins the network and maintains this host's part of it, until ctx is done or
// [Leave] is called; it then returns nil. Run leaves the kernel and the runtime
// configured, so traffic continues while the daemon is down. If another host has
// received this host's subnet, Run removes the tunnel and returns ErrEvicted.
func Run(ctx context.Context, o Options) error {
	briefly, cancel := context.WithTimeout(ctx, lockTimeout)
	unlock, err := awaitLock(briefly, o)
	cancel()
	if err != nil {
		return err
	}
	defer unlock()
	d := &daemon{Options: o, problems: map[string]error{}, reconnectFailed: map[string]bool{}, unknownLogged: map[StoppedContainer]bool{}, create: make(chan chan error)}
	for _, wake := range []*chan struct{}{
		&d.routes, &d.peers, &d.announcement, &d.allocation, &d.saving, &d.binding, &d.isolation, &d.networks, &d.containerRoutes,
		&d.kernelEvents, &d.repairRules, &d.repairTunnel, &d.writeRejected,
	} {
		*wake = make(chan struct{}, 1)
	}
	d.loadOwnNetworks()
	d.askers = newAskers(d.self)
	d.askers.route, d.quarantine = d.routeContainers, &d.askers.quarantine
	if d.state, err = join(ctx, o); err == nil {
		if err = d.runWhileAdmitted(ctx); errors.Is(err, errRenamed) { // a clone must not answer for the original
			err = errors.Join(err, o.Kernel.RemoveTunnel())
		}
	}
	var evicted *evictedError
	switch {
	case errors.As(err, &evicted):
		if err := d.stepDown(ctx, evicted); err != nil {
			o.Logger.Warn("cannot disconnect the host completely", "err", err)
		}
	case errors.Is(err, errLeaving):
		o.Logger.Info("stopping because the host is leaving the network")
		return nil
	case ctx.Err() != nil:
		return nil
	}
	return err
}

// run runs all tasks until one of them stops the daemon, or ctx is done.
func (d *daemon) run(ctx context.Context) (err error) {
	if d.roster, err = loadRoster(d.Dir); err != nil {
		d.Logger.Warn("cannot read the stored peers; waiting for the agent to provide them", "err", err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, d.stop = context.WithCancelCause(ctx)
	defer d.stop(nil)

	// The rules come first, so that no packet is forwarded without them.
	d.refresh()
	d.startQuarantine(ctx)
	installed := make(chan struct{})
	wg.Go(func() { d.maintainIsolation(ctx, installed) })
	select {
	case <-installed:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	wg.Go(func() { d.stop(d.followAgent(ctx)) })
	wg.Go(func() { d.stop(d.watchRefusal(ctx)) })
	wg.Go(func() { d.followKernel(ctx) })
	wg.Go(func() { d.maintainPeers(ctx) })
	wg.Go(func() { d.saveRoster(ctx) })
	wg.Go(func() { d.followRuntime(ctx) })
	wg.Go(func() {
		d.keepRunning(ctx, "DNS", func(working func()) error { return d.ServeDNS(ctx, d.self(), d.askers, working) })
	})
	return d.maintainKernel(ctx)
}

// followAgent waits for the agent, and then runs the tasks that need it, until ctx is done.
func (d *daemon) followAgent(ctx context.Context) (err error) {
	name := d.self().Name
	if _, err := awaitAgent(ctx, d.Options, name); err != nil {
		return err
	}
	if d.ks, err = d.Cluster.Keyspace(ctx, HostsKeyspace); err != nil {
		return err
	}
	hosts := client.NewMap(d.ks, hostPrefix, &client.MapOptions{OnChange: func(c client.MapChange) {
		if d.wakeRouting(); c.Key != hostPrefix+name {
			return
		}
		wait.Notify(d.announcement)
		if bindingsDiffer(c) {
			wait.Notify(d.networks)
		}
		if last := d.announced.Load(); last == nil || c.Next == nil || !bytes.Equal(c.Next.Value, *last) {
			wait.Notify(d.allocation) // possibly a force-leave or a restore, which also change the pool
		}
	}})
	defer hosts.Close()
	tunnel := client.NewMap(d.ks, tunnelKey, &client.MapOptions{OneKey: true, OnChange: func(client.MapChange) { wait.Notify(d.allocation) }})
	defer tunnel.Close()

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { repeat(ctx, nil, underlayInterval, d.followUnderlay) })
	for synced := hosts.Synced(); ; synced = nil {
		select {
		case <-synced:
			d.changeRoster(func() { d.hosts = hosts })
			wg.Go(func() { repeat(ctx, nil, trustInterval, d.followTrust) })
			wg.Go(func() { repeat(ctx, d.announcement, confirmInterval, d.announce) })
			wg.Go(func() { d.holdPresence(ctx) })
			wg.Go(func() { d.answerSurveys(ctx) })
			wg.Go(func() { d.followDefinitions(ctx) })
			wg.Go(func() { repeat(ctx, d.allocation, confirmInterval, d.confirm) })
		case <-hosts.Done():
			d.stop(fmt.Errorf("watch keyspace %s: %w", HostsKeyspace, hosts.Err()))
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// repeat runs task now, after each wake-up and after each interval, until ctx is done.
// It retries a failed task sooner.
func repeat(ctx context.Context, wake <-chan struct{}, interval time.Duration, task func(context.Context) error) {
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		delay := interval
		if task(limited) != nil {
			delay = repairInterval
		}
		cancel()
		select {
		case <-wake:
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
}

// keepRunning restarts a long-running task whenever it fails, until ctx is done. The
// task calls working to clear its problem.
func (d *daemon) keepRunning(ctx context.Context, name string, task func(working func()) error) {
	for ctx.Err() == nil {
		d.report(ctx, name, task(func() { d.report(ctx, name, nil) }))
		_ = wait.Sleep(ctx, repairInterval) // the loop checks ctx
	}
}

// createNetwork creates the runtime's shared network.
func (d *daemon) createNetwork(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// Podman refuses a subnet in which the host has an address. No container can be
	// using the tunnel, and the caller restores it next.
	if d.Runtime.Spec().Kind == Podman {
		if err := d.Kernel.RemoveTunnel(); err != nil {
			return err
		}
	}
	return d.Runtime.Create(ctx, d.self(), d.self().SharedSegment())
}

// confirm checks the host's allocation, and renews it if a restore or a force-leave has
// removed it. The network works without this task, so a missing quorum is not a problem.
func (d *daemon) confirm(ctx context.Context) error {
	p, err := readPool(ctx, d.Cluster)
	if err != nil {
		d.Logger.Debug("cannot confirm the subnet", "err", err)
		return err
	}
	self := d.self()
	if p.network == self.Network {
		d.changeRoster(func() { d.roster.notePool(p) })
	}
	if _, ok := d.refresh(); !ok {
		return nil
	}
	if p.network != self.Network {
		d.stop(&evictedError{fmt.Sprintf("the cluster's network was created again with other settings (range %v)", p.network.Range)})
		return nil
	}
	token, err := p.claim(ctx, self)
	if errors.Is(err, ErrEvicted) {
		d.stop(err)
	}
	if err != nil {
		return err
	}
	tunnel, refused := d.acceptable(p.tunnel, self)
	d.report(ctx, "tunnel", refused)
	err = d.changeState(func(h *Host) error {
		if h.Token = token; tunnel == h.tunnel() {
			return nil
		}
		return useTunnel(d.Options, tunnel, h)
	})
	if d.report(ctx, "state", err); err == nil && token != self.Token {
		d.Logger.Info("reclaimed the subnet, which was missing from the pool", "subnet", self.Subnet)
	}
	return err
}

// changeState edits the host's record. It saves a change before any task sees it.
func (d *daemon) changeState(edit func(*Host) error) error {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	old := d.state.Host // d.mu is not needed, because only this method writes d.state
	state := d.state
	if err := edit(&state.Host); err != nil || reflect.DeepEqual(state.Host, old) {
		return err
	}
	if err := state.save(d.Dir); err != nil {
		return err
	}
	h := state.Host
	d.mu.Lock()
	if d.state = state; h.WireGuard != nil && old.WireGuard == nil {
		d.links, d.paths = nil, nil
	}
	d.mu.Unlock()
	if h.tunnel() != old.tunnel() || h.Underlay != old.Underlay || h.Local != old.Local {
		d.Logger.Info("the tunnel has changed", "tunnel", h.tunnel().Kind, "underlay", h.Underlay, "interface", h.Interface, "mtu", h.MTU)
	}
	d.wakeRouting()
	wait.Notify(d.announcement)
	wait.Notify(d.isolation)
	wait.Notify(d.binding)
	return nil
}

// stepDown disconnects an evicted host, whose addresses now belong to another. The
// tasks have stopped.
func (d *daemon) stepDown(ctx context.Context, evicted *evictedError) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	d.state.Evicted = evicted.reason
	err := errors.Join(d.state.save(d.Dir), d.Kernel.RemoveTunnel())
	if connectErr := d.Connect(ctx); connectErr != nil {
		return errors.Join(err, connectErr)
	}
	return errors.Join(err, publishNames(ctx, d.Catalog, nil, d.Logger), withdrawOwn(ctx, d.Cluster, d.state.Host))
}

// self returns the record that the host should announce.
func (d *daemon) self() Host {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.state.Host
	h.Problems, h.admitted = nil, d.admitted
	for _, err := range d.problems {
		h.Problems = append(h.Problems, err.Error())
	}
	slices.Sort(h.Problems)
	h.Names = d.currentNames()
	if h.WireGuard != nil {
		h.WireGuard = &WireGuardInfo{Key: h.WireGuard.Key, Port: h.WireGuard.Port, Links: d.links}
		h.Reach.Measures, h.Reach.Links, h.Reach.NoRelay = true, d.measured, d.NoRelay
	}
	return h
}

// maxProblemLength bounds the text of a problem in a host's record.
const maxProblemLength = 500

// report records the outcome of a task. It logs and announces only changes.
func (d *daemon) report(ctx context.Context, task string, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	var failure error
	if err != nil {
		failure = fmt.Errorf("%s: %.*s", task, maxProblemLength, err.Error())
	}
	d.mu.Lock()
	changed := !oldmessage.SameText(d.problems[task], failure)
	d.problems[task] = failure
	if err == nil {
		delete(d.problems, task)
	}
	d.mu.Unlock()
	switch {
	case !changed:
		return
	case err != nil:
		d.Logger.Warn("task failed and will be retried", "task", task, "err", err)
	default:
		d.Logger.Info("task works again", "task", task)
	}
	wait.Notify(d.announcement)
}
