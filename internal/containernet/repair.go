package containernet

import (
	"context"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// auditInterval is how often the daemon compares the kernel with the desired state if no event arrives.
	auditInterval = time.Minute
	// eventDelay lets the program that has caused an event finish its change.
	eventDelay = 50 * time.Millisecond
	// Events cause repairBurst repairs at once, and then one per repairInterval.
	repairBurst = 16
)

// internalTask is the task under which a host reports that Bridge.CloseInternal fails.
const internalTask = "internal networks"

// followKernel wakes the tasks that repair the kernel when that has changed, until ctx is done.
func (d *daemon) followKernel(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		d.keepRunning(ctx, "kernel events", func(working func()) error {
			defer wait.Notify(d.kernelEvents) // while the watch fails, its retries poll
			return d.Bridge.WatchKernel(ctx, func() {
				working()
				wait.Notify(d.kernelEvents)
			})
		})
	})
	var refilled time.Time // when the whole burst is available again
	for ctx.Err() == nil {
		select {
		case <-d.kernelEvents:
		case <-time.After(auditInterval):
		case <-ctx.Done():
		}
		debt := max(0, time.Until(refilled)) + repairInterval
		refilled = time.Now().Add(debt)
		_ = wait.Sleep(ctx, max(eventDelay, debt-repairBurst*repairInterval)) // the loop checks ctx
		select {
		case <-d.kernelEvents: // this repair covers it
		default:
		}
		wait.Notify(d.repairRules)
		wait.Notify(d.repairTunnel)
	}
}

// ruleInputs holds the changeable parts of a record from which Bridge.Isolate derives the rules.
type ruleInputs struct {
	segments         []Segment
	blocks, allowed  []netip.Prefix
	quarantined      []netip.Addr
	tunnel, underlay string
}

// maintainIsolation installs the firewall and routing rules when the networks change, and
// repairs them, until ctx is done. It closes installed after the first attempt.
func (d *daemon) maintainIsolation(ctx context.Context, installed chan<- struct{}) {
	release, err := d.Bridge.HoldDNS(d.self())
	if err != nil {
		d.stop(err)
		return
	}
	defer func() {
		if err := release(); err != nil {
			d.Logger.Warn("cannot stop redirecting DNS queries", "err", err)
		}
	}()
	var last ruleInputs     // zero if the rules need a repair
	var closed []netip.Addr // as last logged
	var retry <-chan time.Time
	for attempted := sync.OnceFunc(func() { close(installed) }); ; {
		self := d.self()
		self.Quarantined = d.quarantine.closed(time.Now())
		if !slices.Equal(self.Quarantined, closed) {
			closed = self.Quarantined
			d.Logger.Info("changed the addresses that are closed to other hosts until the agent has corrected their names", "addrs", closed)
		}
		inputs := ruleInputs{self.NamedSegments(), self.Blocks(), self.AllowedRoutes(), self.Quarantined, self.Device(), self.Interface}
		if !reflect.DeepEqual(inputs, last) && d.isolate(ctx, self, inputs.segments) != nil {
			retry = time.After(repairInterval)
		}
		attempted()
		last = ruleInputs{}
		select {
		case <-d.isolation:
			last = inputs
		case <-d.repairRules:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

func (d *daemon) isolate(ctx context.Context, self Host, segments []Segment) error {
	changes, err := d.Bridge.Isolate(ctx, self)
	closed, closeErr := d.Bridge.CloseInternal(self)
	if closed && closeErr == nil {
		changes = append(changes, "close the internal networks")
	}
	d.report(ctx, internalTask, closeErr)
	if closeErr != nil {
		segments = slices.DeleteFunc(slices.Clone(segments), func(s Segment) bool { return s.Internal })
		wait.Notify(d.networks) // which reports the problem for each internal network
	}
	if len(changes) > 0 {
		d.Logger.Info("configured the kernel", "changes", strings.Join(changes, ", "))
	}
	d.report(ctx, firewallTask, err)
	if isolated := d.isolated.Load(); err == nil && (isolated == nil || !reflect.DeepEqual(*isolated, segments)) {
		d.isolated.Store(&segments)
		wait.Notify(d.networks)
		wait.Notify(d.containerRoutes)
	}
	return errors.Join(err, closeErr)
}
