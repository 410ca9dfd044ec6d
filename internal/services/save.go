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

// save replaces the stored definition old with next. Either may be nil. The caller holds
// r.changeMu and r.mu, which save releases while it waits for the disk.
//
// An operator must be able to drain a host whose disk is full. So if only the maintenance
// differs and the disk has no space, save succeeds. It creates a mark, or else leaves the
// write to saveLagging.
func (r *registry) save(id string, old, next *definition) error {
	onDisk, lags := r.lagging[id]
	if !lags {
		onDisk = old
	}
	// Only a hold's release changes entries without changeMu, and held entries are never
	// stored. So this entry stays as it is while mu is unlocked.
	r.mu.Unlock()
	err := r.store.save(onDisk, next)
	postponable := oserr.DiskFull(err) && reflect.DeepEqual(old.withoutMaintenance(), next.withoutMaintenance())
	if postponable && next != nil && next.Maintenance && r.store.mark(next.mark()) == nil {
		err = nil
	}
	r.mu.Lock()
	switch {
	case err == nil:
		delete(r.lagging, id)
	case !postponable:
		return err
	case !lags:
		r.log.Warn("a change of maintenance is in effect, but the disk is full; free some space before you restart this node", "service", id)
		r.lagging[id] = onDisk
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
	if len(r.lagging) == 0 && !r.marksFailing.Load() {
		return nil
	}
	return []problem.Problem{{
		Code:    problem.MaintenanceUnsaved,
		Subject: r.node,
		Cause:   fmt.Sprintf("a change of maintenance at %s is in effect but not on disk, so a restart would undo it", r.node),
		Fix:     "free some disk space before you restart the node",
	}}
}
