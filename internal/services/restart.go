package services

import (
	"cmp"
	"context"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/pulse"
)

// This file decides what one run of a node takes over from the previous one. The rule is that
// a result stays valid across a restart for as long as it would have without one.

const (
	// shortRestart is the longest downtime after which the processes on the node's machine
	// are presumed to be still running.
	shortRestart = 10 * time.Second
	// restartGrace is how long the held and transient services of the node's previous run
	// stay published after a short restart, so that their clients can register them again
	// without a gap.
	restartGrace = 5 * time.Second
	// additionsTimeout is how long after its start the node keeps the additions to a transient
	// service that has not been registered again.
	additionsTimeout = 10 * time.Minute
	// minHeartbeatInterval is the shortest time between two periodic heartbeats.
	minHeartbeatInterval = 2 * pulse.Beat
	// confirmTimeout is how long a change of health may take to reach the disk before the node
	// revokes its heartbeat.
	confirmTimeout = time.Second

	unknownDowntime = time.Duration(math.MaxInt64)

	saveFailure = "failed to save the state of the service catalog; after a restart, this node may report outdated statuses"
)

// A previousRun is the part of a registry that describes the node's previous run.
// registry.mu protects it.
type previousRun struct {
	downtime    time.Duration
	noHeartbeat bool      // that run left a replica, but no heartbeat
	revoked     bool      // that run revoked its heartbeat, because its records on disk were outdated
	graceEnds   time.Time // until then, new entries inherit from the records of the previous run
	// keepsRecords is set if those records stay published until graceEnds. Otherwise they
	// are deleted at once, and deleted holds them for inherit.
	keepsRecords bool
	deleted      map[string]*record     // by key
	additions    map[string]*definition // by service ID; see definition.persistent
	marks        map[string]bool        // the marks of the transient services that have not been registered again
}

// downtimeOf returns for how long the node was down, given its last heartbeat.
func downtimeOf(now, heartbeat time.Time, found, hasReplica bool) time.Duration {
	switch {
	case !found && hasReplica: // an upgrade from version 0.3, which wrote no heartbeats
		return 0
	case !found, heartbeat.After(now):
		return unknownDowntime
	}
	return now.Sub(heartbeat)
}

// resultLifetime returns the shortest downtime that invalidates the result of a check.
func resultLifetime(def *client.HealthCheck) time.Duration {
	return cmp.Or(def.TTL, max(def.Interval, shortRestart))
}

// heartbeatInterval returns how often the node must record that it is running, or 0 if nothing
// depends on the downtime. After a crash, the downtime seems longer by about that interval, so
// a quarter of the shortest lifetime suffices.
func (r *registry) heartbeatInterval() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	shortest := unknownDowntime
	for _, e := range r.entries {
		if e.transient {
			shortest = shortRestart
			break
		}
	}
	for _, c := range r.checks {
		shortest = min(shortest, resultLifetime(&c.def))
	}
	if shortest == unknownDowntime {
		return 0
	}
	return max(minHeartbeatInterval, (shortest / 4).Truncate(minHeartbeatInterval))
}

// leftover returns the record that the node's previous run published under key, if the
// node has just restarted. The caller holds r.mu.
func (r *registry) leftover(key string) *record {
	if !time.Now().Before(r.graceEnds) {
		return nil
	}
	if rec := r.deleted[key]; rec != nil {
		delete(r.deleted, key)
		return rec
	}
	value, _ := r.published(key) // without a replica there is no record
	return decodeRecord(key, value)
}

// inherit takes over the state that the node's previous run published for e, so that a
// short restart does not make a healthy instance critical. It stores the states of checks in
// states. The caller holds r.mu.
func (r *registry) inherit(e *entry, states map[string]checkState) {
	previous := r.leftover(e.key)
	if e.bridged != nil { // its source has the current health
		e.last = previous
		return
	}
	// A run that sets Inc also writes heartbeats, unless its disk is full.
	outdated := r.revoked && time.Now().Before(r.graceEnds) || r.noHeartbeat && previous != nil && previous.Inc != ""
	marked := e.held && r.marks[e.mark()] && time.Now().Before(r.graceEnds)
	if marked {
		delete(r.marks, e.mark())
		d := *e.definition
		d.Maintenance, e.definition = true, &d
	}
	if previous != nil {
		e.last = previous
		for _, c := range previous.Checks {
			switch {
			case c.Type != client.CheckTypeMaintenance:
				if checkStatus(c.Status) == nil {
					states[e.currentCheckID(c.ID)] = checkState{status: c.Status, output: c.Output, publishedOutput: c.Output}
				}
			case marked || e.transient && !outdated: // otherwise the disk has the truth
				d := *e.definition
				d.Maintenance, d.Reason, e.definition = true, c.Notes, &d
			}
		}
	}
	for _, def := range e.Service.Checks {
		if !outdated && r.downtime < resultLifetime(&def) {
			continue
		}
		delete(states, def.ID)
		// The initial status in a definition from the disk is as old as any result. If the record
		// is outdated, a lost result may have replaced the initial status of a transient service too.
		if e.restored || outdated && e.transient || slices.Contains(e.addedChecks, def.ID) {
			const output = "No result since the node started."
			states[def.ID] = checkState{status: client.CheckCritical, output: output, publishedOutput: output, placeholder: true}
		}
	}
}

// withAdditions returns d, which is transient, with the checks and the maintenance that
// clients added to it during the previous run. The caller holds r.mu.
func (r *registry) withAdditions(d definition) definition {
	d.Maintenance = r.marks[d.mark()]
	added := r.additions[d.Service.ID]
	if added == nil || added.Service.Name != d.Service.Name {
		return d
	}
	d.Maintenance, d.Reason = added.Maintenance, added.Reason
	for _, c := range added.Service.Checks {
		if indexOfCheck(d.Service.Checks, c.ID) >= 0 {
			continue
		}
		next := d.withCheck(c, false)
		if err := r.admit(&next); err != nil {
			r.log.Warn("failed to restore a check that was added to a service; register the check again", "service", d.Service.ID, "check", c.ID, "err", err)
			continue
		}
		d = next
	}
	return d
}

// dropAdditions deletes the additions to the services that were not registered again.
func (r *registry) dropAdditions() error {
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.mu.Lock()
	unclaimed := slices.Collect(maps.Values(r.additions))
	clear(r.additions)
	marks := slices.Collect(maps.Keys(r.marks))
	clear(r.marks)
	r.mu.Unlock()
	for _, name := range marks {
		if filepath.Ext(name) == heldExt {
			continue // see saveHeldMarks
		}
		if err := r.store.unmark(name); err != nil {
			return err
		}
	}
	for _, d := range unclaimed {
		r.log.Info("dropped the checks and maintenance of a service that was not registered again after the restart", "service", d.Service.ID)
		if err := r.store.save(d, nil); err != nil {
			return err
		}
	}
	return nil
}

// prepareNextRun keeps on disk what the node's next run needs to know: which nodes were down, the
// maintenance of held services, and the maintenance for which the disk had no space. It returns when
// ctx is done. It has a goroutine of its own, so that a slow disk does not delay the view.
func (c *Catalog) prepareNextRun(ctx context.Context) {
	r, savedVersion, failing := c.registry, uint64(0), false
	graceEnd, additionsEnd := time.After(time.Until(r.graceEnds)), time.After(additionsTimeout)
	for {
		err := r.saveHeldMarks(c.heldMarks)
		lags, lagErr := r.saveLagging()
		err = cmp.Or(err, lagErr)
		if down, version := c.view.downSince(savedVersion); version != savedVersion && c.replica.Load() != nil {
			if failure := r.store.saveDown(down); failure != nil {
				err = failure
			} else {
				savedVersion = version
			}
		}
		if err != nil && !failing {
			r.log.Warn(saveFailure, "err", err)
		}
		if failing = err != nil; ctx.Err() != nil {
			return
		}
		var retry <-chan time.Time
		if lags || failing {
			retry = time.After(retryInterval)
		}
		select {
		case <-ctx.Done(): // save once more
		case <-retry:
		case <-r.unsaved:
		case <-graceEnd:
		case <-additionsEnd:
			if err := r.dropAdditions(); err != nil {
				r.log.Warn("failed to delete the checks of a service that no longer exists", "err", err)
			}
		}
	}
}

// saveHeartbeats records until when the node has run, and returns when ctx is done.
//
// A heartbeat vouches for the node's records in its replica, from which the next run takes the
// results of checks. So while the disk lacks a change of health, saveHeartbeats revokes the
// heartbeat. It has a goroutine of its own, so that no other file's fsync can delay that.
func (c *Catalog) saveHeartbeats(ctx context.Context) {
	r, revoked, failing := c.registry, c.registry.revoked, false
	var awaitDisk func(context.Context) error // nil if the disk has every change of health
	for {
		last := ctx.Err() != nil
		var err error
		var next <-chan time.Time
		var diskErr error
		awaitDisk, diskErr = c.confirmRecords(awaitDisk)
		switch {
		case diskErr != nil:
			if !revoked {
				r.log.Warn("the latest health of this node's services is not on disk; if the node restarts now, its checks are critical until their next result", "err", diskErr)
				err = r.store.revokeHeartbeat()
			}
			revoked, next = err == nil, time.After(retryInterval)
		case revoked || !r.isEmpty():
			now := time.Now()
			revoked, err = false, r.store.saveHeartbeat(now)
			if interval := r.heartbeatInterval(); interval > 0 {
				next = time.After(pulse.Until(now, interval))
			}
		}
		if err != nil && !failing {
			r.log.Warn(saveFailure, "err", err)
		}
		failing = err != nil
		if last {
			return
		}
		select {
		case <-ctx.Done(): // save once more
		case <-next:
		case <-r.heartbeatDue:
		}
	}
}

// confirmRecords returns an error unless the disk has every change of health that the node has
// published. It then also returns the wait that has failed, which the next call must get as
// earlier. A new wait would never succeed on a disk that takes longer than confirmTimeout.
func (c *Catalog) confirmRecords(earlier func(context.Context) error) (pending func(context.Context) error, err error) {
	r := c.registry
	r.mu.Lock()
	changed := r.unconfirmed
	r.unconfirmed = false
	r.mu.Unlock()
	pending = earlier
	if changed {
		pending = c.cfg.MarkDisk()
	}
	if pending == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), confirmTimeout) // also during a shutdown
	defer cancel()
	if err := pending(ctx); err != nil {
		return pending, err
	}
	return nil, nil
}
