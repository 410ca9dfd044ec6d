package containernet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

const (
	// repairInterval is how often the daemon compares the kernel with the desired state,
	// and how soon it retries a task that failed.
	repairInterval = 2 * time.Second
	// runtimeInterval is how often the daemon queries a runtime that reports no events.
	runtimeInterval = 15 * time.Second
	// confirmInterval is how often the daemon checks its allocation in the pool.
	confirmInterval = time.Minute
	// callTimeout limits one attempt of a task.
	callTimeout = 10 * time.Second
	// lockTimeout is how long Run waits for the lock, which [Running] holds for a moment.
	lockTimeout = time.Second
	// optionalReadTimeout limits a read of the pool whose result is not essential.
	optionalReadTimeout = 2 * time.Second
)

// errLeaving stops the daemon when Leave starts.
var errLeaving = errors.New("the host is leaving the network")

// Options configure [Run] and [Leave].
type Options struct {
	Cluster client.Cluster // the agent on this host
	Kernel  Kernel
	Runtime Runtime
	Catalog client.ServiceCatalog // of the same agent
	Dir     string                // state directory
	Logger  *slog.Logger

	// The remaining fields apply only to Run.

	// Underlay is the interface or local address of the tunnel endpoint. Default: the
	// address that the agent advertises.
	Underlay string
	// MTU is the containers' MTU. Default: the largest that the underlay allows.
	MTU int
	// Bridge is normally the same system as Kernel.
	Bridge Bridge
	// ServeDNS serves DNS for the containers of h until ctx is done. It calls listening
	// once it has bound its port. The daemon calls ServeDNS again if it fails.
	ServeDNS func(ctx context.Context, h Host, listening func()) error
	// Ready is called once, when containers can use the network.
	Ready func(Host)
}

// A daemon keeps one host in the network. Each of its tasks has its own goroutine, so
// that an unreachable agent, quorum or runtime delays only the task that needs it.
type daemon struct {
	Options
	ks    client.Keyspace
	hosts *client.Map
	stop  context.CancelCauseFunc

	// Each channel wakes the task of that name.
	routes, announcement, allocation chan struct{}
	// create passes requests to create the runtime's network to the goroutine that owns
	// the kernel, which replies on the given channel.
	create chan chan error

	mu       sync.Mutex // protects the fields below
	state    State
	problems map[string]string // the current error of each failing task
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
	d := &daemon{
		Options: o, problems: map[string]string{}, create: make(chan chan error),
		routes: make(chan struct{}, 1), announcement: make(chan struct{}, 1), allocation: make(chan struct{}, 1),
	}
	if d.state, err = join(ctx, o); err == nil {
		err = d.run(ctx)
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
	if d.ks, err = d.Cluster.Keyspace(ctx, HostsKeyspace); err != nil {
		return err
	}
	own := hostPrefix + d.self().Name
	d.hosts = client.NewMap(d.ks, hostPrefix, &client.MapOptions{OnChange: func(c client.MapChange) {
		wait.Notify(d.routes)
		if c.Key == own { // possibly a force-leave or a restore, which also change the pool
			wait.Notify(d.announcement)
			wait.Notify(d.allocation)
		}
	}})
	defer d.hosts.Close()

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, d.stop = context.WithCancelCause(ctx)
	defer d.stop(nil)

	wg.Go(func() {
		select {
		case <-d.hosts.Synced():
		case <-ctx.Done():
			return
		}
		wait.Notify(d.routes)
		wg.Go(func() { repeat(ctx, d.announcement, confirmInterval, d.announce) })
		repeat(ctx, d.allocation, confirmInterval, d.confirm)
	})
	wg.Go(func() { d.followRuntime(ctx) })
	defer d.releaseDNS(ctx)
	wg.Go(func() {
		d.keepRunning(ctx, "DNS", func(working func()) error { return d.ServeDNS(ctx, d.self(), working) })
	})
	return d.maintainKernel(ctx)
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

// maintainKernel programs the routes when hosts change, and periodically repairs the
// kernel. It is the only user of d.Kernel while the daemon runs.
func (d *daemon) maintainKernel(ctx context.Context) error {
	tick := time.NewTicker(repairInterval)
	defer tick.Stop()
	for repair := true; ; {
		if repair {
			changes, err := d.Kernel.Configure(ctx, d.self())
			if len(changes) > 0 {
				d.Logger.Info("configured the kernel", "changes", strings.Join(changes, ", "))
			}
			d.report(ctx, "kernel", err)
		}
		// Until the first snapshot is complete, a missing record may still exist, so
		// the routes of the previous run stay as they are.
		if wait.Closed(d.hosts.Synced()) {
			self, hosts := d.self(), d.announced()
			if h, ok := successor(self, hosts); ok {
				return evictedBy(self, h)
			}
			d.report(ctx, "routes", d.program(Desired(self, hosts)))
		}
		repair = true
		select {
		case <-d.routes:
			repair = false
		case reply := <-d.create:
			reply <- d.createNetwork(ctx)
		case <-tick.C:
			if leaving(d.Dir) {
				return errLeaving
			}
		case <-d.hosts.Done():
			return fmt.Errorf("watch keyspace %s: %w", HostsKeyspace, d.hosts.Err())
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// program makes the tunnel's tables equal to want.
func (d *daemon) program(want vxlan.Tables) error {
	have, err := d.Kernel.Tables()
	if err != nil {
		return err
	}
	diff := vxlan.Diff(want, have)
	if diff.Len() == 0 {
		return nil
	}
	d.Logger.Info("updating routes", "peers", len(want.Routes), "changes", diff.Len())
	return d.Kernel.Apply(diff)
}

// createNetwork creates the runtime's network.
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
	return d.Runtime.Create(ctx, d.self())
}

// announce writes the host's record unless the stored one is up to date.
func (d *daemon) announce(ctx context.Context) error {
	self := d.self()
	if _, superseded := successor(self, d.announced()); superseded {
		return nil // maintainKernel stops the daemon
	}
	value, err := json.Marshal(self)
	if e, _ := d.hosts.Get(hostPrefix + self.Name); err != nil || bytes.Equal(e.Value, value) {
		return err
	}
	if _, err = d.ks.Put(ctx, hostPrefix+self.Name, value, nil); err != nil && !temporary(err) && ctx.Err() == nil {
		d.stop(fmt.Errorf("announce the subnet: %w", err))
	}
	return err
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
	if _, superseded := successor(self, d.announced()); superseded {
		return nil // maintainKernel stops the daemon
	}
	if p.network != self.Network {
		d.stop(&evictedError{fmt.Sprintf("the cluster's network was created again with other settings (range %v)", p.network.Range)})
		return nil
	}
	token, err := p.claim(ctx, self)
	if errors.Is(err, ErrEvicted) {
		d.stop(err)
	}
	if err != nil || token == self.Token {
		return err
	}
	state := d.state // no lock is needed, because only this goroutine writes d.state
	state.Host.Token = token
	err = state.save(d.Dir) // before the token is announced
	if d.report(ctx, "state", err); err != nil {
		return err
	}
	d.mu.Lock()
	d.state = state
	d.mu.Unlock()
	d.Logger.Info("reclaimed the subnet, which was missing from the pool", "subnet", self.Subnet)
	wait.Notify(d.announcement)
	return nil
}

// stepDown disconnects an evicted host, whose addresses now belong to another. The
// tasks have stopped.
func (d *daemon) stepDown(ctx context.Context, evicted *evictedError) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	d.state.Evicted = evicted.reason
	return errors.Join(d.state.save(d.Dir), d.Kernel.RemoveTunnel(), publishNames(ctx, d.Catalog, nil, d.Logger), withdrawOwn(ctx, d.Cluster, d.state.Host))
}

// self returns the record that the host should announce.
func (d *daemon) self() Host {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.state.Host
	h.Problems = slices.Sorted(maps.Values(d.problems))
	return h
}

// announced returns the valid records, including that of this host.
func (d *daemon) announced() (hosts []Host) {
	for e := range d.hosts.Range(hostPrefix) {
		if h, ok := decodeHost(e); ok {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// maxProblemLength bounds the text of a problem in a host's record.
const maxProblemLength = 500

// report records the outcome of a task. It logs and announces only changes.
func (d *daemon) report(ctx context.Context, task string, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	var text string
	if err != nil {
		text = fmt.Sprintf("%s: %.*s", task, maxProblemLength, err.Error())
	}
	d.mu.Lock()
	changed := d.problems[task] != text
	if d.problems[task] = text; err == nil {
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
