package services

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// A postponed is a save that awaits disk space.
type postponed struct {
	onDisk *definition // what the store still has, or nil
	marked bool        // a restart keeps the change of maintenance anyway; see store.saveAsMark
}

// save replaces the stored definition old with next. Either may be nil. The caller holds
// r.changeMu and r.mu, which save releases while it waits for the disk.
//
// An operator must be able to drain a host whose disk is full. So if only the maintenance
// needs space and the disk has none, save succeeds. It sets a mark, and leaves the write to saveLagging.
func (r *registry) save(id string, old, next *definition) error {
	p, lags := r.lagging[id]
	warned := lags && !p.marked
	if !lags {
		p.onDisk = old
	}
	// Only a hold's release and the bridge change entries without changeMu, and their entries
	// are never stored. So what is stored for this ID stays as it is while mu is unlocked.
	r.mu.Unlock()
	err := r.store.save(p.onDisk, next)
	if err == nil && old != nil && p.onDisk == nil {
		err = r.store.unmark(old.mark())
	}
	postponable := oserr.DiskFull(err) && reflect.DeepEqual(old.withoutMaintenance(), next.withoutMaintenance())
	takesOver := oserr.DiskFull(err) && !postponable && p.onDisk != nil && next != nil && next.withoutMaintenance() == nil
	if postponable && p.onDisk == nil && next == nil { // the disk has no space even to remove the mark
		postponable = false
	}
	if postponable || takesOver {
		p.marked = r.store.saveAsMark(p.onDisk, next)
	}
	if takesOver && p.marked && r.store.remove(r.store.path(p.onDisk)) == nil { // a transient service replaces a drained one
		p.onDisk, postponable = nil, true
	}
	r.mu.Lock()
	switch {
	case err == nil:
		delete(r.lagging, id)
		return nil
	case !postponable:
		return err
	case !p.marked && !warned:
		r.log.Warn("a change of maintenance is in effect, but the disk is full; free some space before you restart this node", "service", id)
	}
	r.lagging[id] = p
	if !lags {
		wait.Notify(r.unsaved)
	}
	return nil
}

// withoutMaintenance returns what the store would have in place of d if the maintenance were off.
func (d *definition) withoutMaintenance() *definition {
	if d == nil || len(d.Service.Checks) == 0 && (d.transient || d.Service.ID == "") {
		return nil
	}
	plain := *d
	plain.Maintenance, plain.Reason = false, ""
	return &plain
}

// saveLagging retries the writes that save has postponed, and reports whether any remain.
func (r *registry) saveLagging() (remain bool, err error) {
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Collect(maps.Keys(r.lagging)) {
		d := r.stored(id)
		if err := r.save(id, d, d); err != nil {
			return true, err
		}
	}
	return len(r.lagging) > 0, nil
}

// laggingWarnings returns a problem while a change of maintenance is not on disk.
func (r *registry) laggingWarnings() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	unsaved := r.marksFailing.Load()
	for _, p := range r.lagging {
		unsaved = unsaved || !p.marked
	}
	if !unsaved {
		return nil
	}
	return []problem.Problem{{
		Code:    problem.MaintenanceUnsaved,
		Subject: r.node,
		Cause:   fmt.Sprintf("a change of maintenance at %s is in effect but not on disk, so a restart would undo it", r.node),
		Fix:     "free some disk space before you restart the node",
	}}
}
