package containernet

import (
	"cmp"
	"context"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

// switchGrace is how long a host keeps its previous tunnel after a switch. Each pair of
// hosts moves its traffic once the new tunnel works for that pair.
const switchGrace = 15 * time.Second

// deviceLogInterval is the shortest time between two log records of the WireGuard device's own errors.
const deviceLogInterval = time.Minute

// maintainKernel programs the VXLAN routes when hosts change, and repairs the
// tunnel. It is the only user of d.Kernel while the daemon runs, except for Underlay and Uses.
func (d *daemon) maintainKernel(ctx context.Context) error {
	var retry <-chan time.Time
	var configureErr error
	var switched time.Time
	for repair, last := true, d.self(); ; {
		self := d.self()
		if self.Device() != last.Device() {
			switched = time.Now()
		}
		repair = repair || self.Device() != last.Device() || self.Local != last.Local || self.MTU != last.MTU
		switching := time.Since(switched) < switchGrace
		if last = self; repair {
			changes, err := d.Kernel.Configure(ctx, self, switching)
			if len(changes) > 0 {
				d.Logger.Info("configured the kernel", "changes", strings.Join(changes, ", "))
			}
			d.report(ctx, "kernel", err)
			configureErr = err
			if d.useWireGuard.Store(self.WireGuard != nil); len(changes) > 0 {
				wait.Notify(d.peers)
			}
		}
		var err error
		if v, ok := d.refresh(); ok && (self.WireGuard == nil || switching) {
			err = d.programVXLAN(ctx, self, v, switching)
		}
		d.report(ctx, "routes", err)
		if retry == nil && (err != nil || configureErr != nil || switching) {
			retry = time.After(repairInterval)
		}
		repair = true
		select {
		case <-d.routes:
			repair = false
		case reply := <-d.create:
			reply <- d.createNetwork(ctx)
		case <-d.repairTunnel:
		case <-retry:
			retry = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// programVXLAN routes over VXLAN to the hosts that WireGuard does not serve. These routes
// take precedence, because WireGuard has one route for the whole range.
func (d *daemon) programVXLAN(ctx context.Context, self Host, v view, switching bool) error {
	have, err := d.Kernel.Tables()
	if err != nil || !v.current && len(have.Routes) > 0 { // the kernel is at least as recent as the disk
		return err
	}
	hosts := v.admitted
	// A switch may have started since self was read, and the roster then admits only WireGuard hosts.
	if v.current {
		d.mu.Lock()
		paths := d.paths
		d.mu.Unlock()
		hosts = slices.DeleteFunc(slices.Clone(v.records), func(h Host) bool {
			_, reached := paths[h.index()]
			return h.Removed || switching && h.WireGuard != nil && reached
		})
	}
	want := Desired(self, hosts)
	if diff := vxlan.Diff(want, have); diff.Len() > 0 {
		d.Logger.Info("updating routes", "peers", len(want.Routes), "changes", diff.Len())
		if err := d.Kernel.Apply(diff); err != nil {
			return err
		}
	}
	if self.WireGuard != nil { // a peer may still be sending over VXLAN
		return nil
	}
	var sources []netip.Addr
	for _, h := range peersOf(self, hosts) {
		sources = append(sources, h.Underlay, h.LocalAddr())
	}
	sources = slices.DeleteFunc(sources, netip.Addr.Is6)
	slices.SortFunc(sources, netip.Addr.Compare)
	return d.Kernel.Admit(ctx, self, slices.Compact(sources))
}

// maintainPeers drives a wireguard.Router, until ctx is done. It is the only user of
// d.WireGuard, and does not wait for iptables, so that a revocation takes effect at once.
func (d *daemon) maintainPeers(ctx context.Context) {
	tick := time.NewTicker(wireguard.StepInterval)
	defer tick.Stop()
	var router wireguard.Router
	var local wireguard.Host
	var hosts []wireguard.Host
	var lastError string
	var listened, logged time.Time
	for stale := true; ; {
		select {
		case <-d.peers:
			stale = true
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		self := d.self()
		if self.WireGuard == nil || !d.useWireGuard.Load() {
			stale = true
			d.report(ctx, WireGuard, nil)
			continue
		}
		if stale {
			v, ok := d.refresh()
			if !ok {
				return
			}
			// Without a stored roster, the peers of the previous run stay as they are.
			if stale = !v.current && len(v.admitted) == 0; stale {
				continue
			}
			local, hosts = wireGuardHosts(self, v.admitted)
		}
		peers, err := d.WireGuard.Peers()
		var listenErr error
		if err == nil && (len(peers) == 0 || time.Since(listened) >= repairInterval) {
			if listenErr = d.listen(self); listenErr == nil {
				listened = time.Now()
			}
		}
		var plan wireguard.Plan
		// A device with peers keeps working with its previous key and port, so revocations must still reach it.
		if err == nil && (listenErr == nil || len(peers) > 0) {
			router.Frozen = d.agentAbsent.Load()
			plan = router.Step(time.Now(), local, hosts, peers)
			err = d.WireGuard.Apply(plan)
		}
		if text := d.WireGuard.LastError(); text != "" && text != lastError && time.Since(logged) >= deviceLogInterval {
			lastError, logged = text, time.Now()
			d.Logger.Warn("WireGuard reports an error", "err", text)
		}
		d.report(ctx, WireGuard, cmp.Or(listenErr, err))
		d.notePlan(plan)
	}
}

// listen gives the device the key on disk, and announces that key if it is new.
func (d *daemon) listen(self Host) error {
	private, public, err := loadKey(d.Dir)
	if err == nil && public != self.WireGuard.Key {
		err = d.changeState(func(h *Host) error { return useTunnel(d.Options, h.tunnel(), h) })
	}
	if err != nil {
		return err
	}
	return d.WireGuard.Listen(private, self.WireGuard.Port)
}

// notePlan passes the router's links and paths to the other tasks.
func (d *daemon) notePlan(plan wireguard.Plan) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.links == nil || !slices.Equal(d.links, plan.Links) {
		d.links = append([]int{}, plan.Links...)
		d.Logger.Info("WireGuard links changed", "direct_peers", len(d.links))
		wait.Notify(d.announcement)
	}
	if !reflect.DeepEqual(d.measured, plan.Measured) {
		d.measured = plan.Measured
		wait.Notify(d.announcement)
	}
	if len(d.paths) != len(plan.Paths) {
		wait.Notify(d.routes)
	}
	d.paths = plan.Paths
}
