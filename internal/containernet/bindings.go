package containernet

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A named network appears on a host in three steps, each with its own task: followDefinitions reserves
// a slot, maintainIsolation installs the slot's rules, and syncNetworks creates the runtime's network.
// It disappears in the opposite order, so no container ever runs without the rules of its network.

// The tasks under which a host reports that its runtime does not answer, and that it cannot install its rules.
const runtimeTask, firewallTask = "runtime", "firewall"

// The tasks under which a host reports the problems of one network.
func bindingTask(network string) string { return "subnet of network " + network }
func networkTask(network string) string { return "network " + network }

// definitions returns the named networks that should exist, and whether they are known yet.
func (d *daemon) definitions() (definitions []Definition, known bool) {
	m := d.named.Load()
	if m == nil || !wait.Closed(m.Synced()) {
		return nil, false
	}
	for e := range m.Range(definitionPrefix) {
		if def, ok := decodeDefinition(e); ok {
			definitions = append(definitions, def)
		}
	}
	return definitions, true
}

// followDefinitions binds the named networks, until ctx is done.
func (d *daemon) followDefinitions(ctx context.Context) {
	changed := func() { wait.Notify(d.binding); wait.Notify(d.networks) }
	m := client.NewMap(d.ks, definitionPrefix, &client.MapOptions{OnChange: func(client.MapChange) { changed() }})
	defer m.Close()
	d.named.Store(m)
	select {
	case <-m.Synced():
	case <-ctx.Done():
	}
	changed()
	var failed map[string]error
	repeat(ctx, d.binding, runtimeInterval, func(ctx context.Context) error {
		before := failed
		definitions, _ := d.definitions()
		admitted := d.self().admitted
		err := d.changeState(func(h *Host) error {
			if h.Named.Epoch == 0 && len(definitions) > 0 { // others may still act on the record of an earlier owner of the subnet
				h.Named.Epoch = uint64(time.Now().UnixMilli())
			}
			failed = h.bindAll(definitions, d.Kernel.CheckRange)
			h.Named.catchUp(admitted)
			return nil
		})
		for name := range before {
			d.report(ctx, bindingTask(name), failed[name])
		}
		for name, err := range failed {
			d.report(ctx, bindingTask(name), err)
		}
		d.report(ctx, "bindings", err)
		return err
	})
}

// maintainIsolation installs the firewall and routing rules when the networks change, and
// periodically repairs them, until ctx is done. It closes installed after the first attempt.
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
	tick := time.NewTicker(repairInterval)
	defer tick.Stop()
	var last []Segment
	for repair := true; ; {
		self := d.self()
		if segments := self.NamedSegments(); repair || !reflect.DeepEqual(segments, last) {
			changes, err := d.Bridge.Isolate(ctx, self)
			if len(changes) > 0 {
				d.Logger.Info("configured the kernel", "changes", strings.Join(changes, ", "))
			}
			d.report(ctx, firewallTask, err)
			if isolated := d.isolated.Load(); err == nil && (isolated == nil || !reflect.DeepEqual(*isolated, segments)) {
				d.isolated.Store(&segments)
				wait.Notify(d.networks)
				wait.Notify(d.containerRoutes)
			}
			last = segments
		}
		if installed != nil {
			close(installed)
			installed = nil
		}
		select {
		case <-d.isolation:
			repair = false
		case <-tick.C:
			repair = true
		case <-ctx.Done():
			return
		}
	}
}

// syncNetworks creates the networks that the runtime lacks, and removes the named networks that
// have neither a definition nor containers. It calls ready once the shared network exists.
func (d *daemon) syncNetworks(ctx context.Context, ready func()) error {
	inspection, cancel := context.WithTimeout(ctx, callTimeout)
	exists, err := d.Runtime.Inspect(inspection, d.self(), d.self().SharedSegment())
	cancel()
	if !exists && err != nil {
		d.report(ctx, runtimeTask, err)
		return err
	}
	d.report(ctx, runtimeTask, nil)
	if !exists {
		err = d.requestShared(ctx)
		exists = err == nil
	}
	if d.report(ctx, networkTask(NetworkName), err); exists {
		ready()
	}
	self, errs := d.self(), []error{err}
	for _, s := range self.NamedSegments() {
		err := d.syncNamed(ctx, self, s)
		d.report(ctx, networkTask(s.Name), err)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// requestShared has maintainKernel create the shared network.
func (d *daemon) requestShared(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply := make(chan error, 1)
	select {
	case d.create <- reply:
		return <-reply
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *daemon) syncNamed(ctx context.Context, self Host, s Segment) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if definitions, known := d.definitions(); known && !slices.ContainsFunc(definitions, func(def Definition) bool { return def.Name == s.Name }) {
		containers, err := runningContainers(ctx, d.Options, self)
		if err != nil || slices.ContainsFunc(containers, func(c Container) bool { return c.Network == s.Name }) {
			return err
		}
		if err := d.Runtime.Remove(ctx, s.Name); err != nil {
			return err
		}
		d.Logger.Info("removed a network", "network", s.Name, "subnet", s.Subnet)
		return d.changeState(func(h *Host) error { h.Named.unbind(s.Name); return nil })
	}
	exists, err := d.Runtime.Inspect(ctx, self, s)
	if !exists && err == nil {
		isolated := d.isolated.Load()
		if isolated == nil || !slices.ContainsFunc(*isolated, func(i Segment) bool { return i.Name == s.Name && i.Subnet == s.Subnet }) {
			// maintainIsolation wakes this task, or reports why it cannot.
			return d.changeState(func(h *Host) error { h.Named.setReady(s.Name, false); return nil })
		}
		if err = d.Runtime.Create(ctx, self, s); err == nil {
			d.Logger.Info("created a network", "network", s.Name, "subnet", s.Subnet)
		}
	}
	ready := err == nil
	return errors.Join(err, d.changeState(func(h *Host) error { h.Named.setReady(s.Name, ready); return nil }))
}
