package containernet

import (
	"cmp"
	"context"
	"errors"
	"slices"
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
	return decodeDefinitions(m.Range(definitionPrefix)), true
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
		admitted, checkRange := d.self().admitted, d.rangeChecker(ctx, definitions)
		err := d.changeState(func(h *Host) error {
			if h.Named.Epoch == 0 && len(definitions) > 0 { // others may still act on the record of an earlier owner of the subnet
				h.Named.Epoch = uint64(time.Now().UnixMilli())
			}
			failed = h.bindAll(definitions, checkRange)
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
		d.reconnectStranded(ctx, d.self().SharedSegment(), d.takeInventory(ctx))
		err = d.requestShared(ctx)
		exists = err == nil
	}
	if d.report(ctx, networkTask(NetworkName), err); exists {
		ready()
	}
	self, errs := d.self(), []error{err}
	inventory := d.takeInventory(ctx)
	d.report(ctx, "Swarm", d.noteSwarm(ctx, inventory))
	if err == nil {
		d.reconnectStranded(ctx, self.SharedSegment(), inventory)
	}
	segments := self.NamedSegments()
	slices.SortStableFunc(segments, func(a, b Segment) int { // after a prune, stopped containers are waiting for theirs
		return cmp.Compare(len(inventory.stoppedOn(b.Name)), len(inventory.stoppedOn(a.Name)))
	})
	for _, s := range segments {
		err := d.syncNamed(ctx, self, s, inventory)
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

// removeIfUnused removes the runtime's network for s, unless containers run on it.
func (d *daemon) removeIfUnused(ctx context.Context, self Host, s Segment) (removed bool, err error) {
	containers, err := runningContainers(ctx, d.Options, self)
	if err != nil || slices.ContainsFunc(containers, func(c Container) bool { return c.Network == s.Name }) {
		return false, err
	}
	if err := d.Runtime.Remove(ctx, s.Name); err != nil {
		return false, err
	}
	d.Logger.Info("removed a network", "network", s.Name, "subnet", s.Subnet)
	return true, nil
}

func (d *daemon) syncNamed(ctx context.Context, self Host, s Segment, inventory Inventory) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	definitions, known := d.definitions()
	def, defined := findDefinition(definitions, s.Name)
	if known && !defined {
		if confirmed, err := d.confirmRemoval(ctx, self, s.Name); !confirmed {
			return err
		}
	}
	// The two sides of a partition may have chosen different ranges. The next binding takes that of the definition.
	if known && (!defined || s.Internal && !def.Internal || def.Range != self.Named.Range) {
		if err := inventory.checkFixedAddrs(s); err != nil && defined && def.Range != self.Named.Range {
			return err
		}
		removed, err := d.removeIfUnused(ctx, self, s)
		if removed {
			return d.changeState(func(h *Host) error { h.unbind(s.Name); return nil })
		} else if defined && s.Internal && !def.Internal && err == nil {
			return errors.New("it was created again without --internal, but stays internal on this host until its containers here have stopped")
		}
		return err
	}
	exists, err := d.Runtime.Inspect(ctx, self, s)
	if err = cmp.Or(inventory.checkSwarm(s.Name, ""), err); err == nil {
		err = d.yieldToSwarm(ctx, self, s, exists, inventory)
	}
	if problem := self.problemOf(internalTask); s.Internal && problem != "" {
		err = cmp.Or(err, errors.New(problem))
	}
	if exists && err == nil {
		d.reconnectStranded(ctx, s, inventory)
	} else if err == nil {
		isolated := d.isolated.Load()
		if isolated == nil || !slices.ContainsFunc(*isolated, func(i Segment) bool { return i.Name == s.Name && i.Subnet == s.Subnet }) {
			// maintainIsolation wakes this task, or reports why it cannot.
			return d.changeState(func(h *Host) error { h.Named.setReady(s.Name, false); return nil })
		}
		if d.awaitsAnnouncement(self, s.Name) {
			return nil // the announcement wakes this task; see lost_definitions.go
		}
		d.reconnectStranded(ctx, s, d.takeInventory(ctx)) // a prune may have continued since the last inventory
		if err = d.Runtime.Create(ctx, self, s); err == nil {
			wait.Notify(d.networks) // the next inventory remembers its ID
			d.Logger.Info("created a network", "network", s.Name, "subnet", s.Subnet)
		}
	}
	ready := err == nil
	return errors.Join(err, d.changeState(func(h *Host) error { h.Named.setReady(s.Name, ready); return nil }))
}
