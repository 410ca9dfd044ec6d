package services

import (
	"cmp"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A registry holds the services and checks of this node. It is safe for concurrent use.
type registry struct {
	node    string
	meta    atomic.Pointer[map[string]string] // of the node; replaced with mu held
	store   store
	dial    dialFunc
	level   func() int // see Config.Level
	log     *slog.Logger
	metrics *metrics
	probing sync.WaitGroup // the goroutines of the checks without a TTL
	unsaved chan struct{}  // wakes Catalog.prepareNextRun; capacity 1

	marksFailing atomic.Bool // the last call of saveHeldMarks has failed

	// changeMu serializes changes to definitions. It is held while a change is written to
	// disk, so that check results, which need only mu, do not wait for that.
	changeMu iomutex.Mutex

	mu       iomutex.Mutex          // protects the fields below; acquired after changeMu
	entries  map[string]*entry      // by service ID
	checks   map[string]*check      // by check ID
	probes   int                    // number of checks without a TTL
	declared map[string]*definition // the declarations in effect; see Declarations.byID
	lagging  map[string]postponed   // by service ID
	closed   bool
	publisher
	previousRun
	bridgeState
}

// An entry is an installed definition.
type entry struct {
	*definition
	key     string
	value   []byte    // the encoded record that key should have
	last    *record   // that record, once it has indexes
	holders []*holder // oldest first; empty unless the registration is held
}

// A holder is one hold on a service ID. The definition of the newest holder is in effect.
type holder struct{ service client.Service }

// change executes one change to a definition. The function decide runs with r.mu held, and
// returns the ID and its new definition, which is nil for a removal.
//
// Like a write to an eventual keyspace, the change replicates while it is being written to
// disk. change returns once it is there. If that fails, change restores the previous definition,
// except for a change of maintenance on a full disk; see registry.save.
func (r *registry) change(decide func() (id string, next *definition, err error)) error {
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return client.ErrDraining
	}
	id, next, err := decide()
	if err == nil && next != nil {
		err = r.admit(next)
	}
	if err != nil {
		return err
	}
	return r.commit(id, next)
}

// commit installs and stores a definition that has been admitted. The caller holds r.changeMu
// and r.mu, which commit releases while it waits for the disk.
func (r *registry) commit(id string, next *definition) (err error) {
	var previous *definition
	if e := r.entries[id]; e != nil {
		previous = e.definition
	}
	stored, toStore := r.stored(id), (*definition)(nil)
	// Until the upgrade has finished, this node must remain able to run the older version.
	format, feature := formatOf(next.persistent())
	if had, _ := formatOf(stored); format > had && r.level() < formatLevels[format] {
		return fmt.Errorf("%w: %s requires meshkv %s on every member, except in a service file or a hold; "+
			"upgrade the members that 'meshkv status' lists as older, or remove those that are gone with 'meshkv force-leave NAME'", client.ErrNotUpgraded, feature, protocol.Version(formatLevels[format]))
	}
	r.install(id, next)
	if e := r.entries[id]; e != nil {
		toStore = e.persistent()
	}
	if !reflect.DeepEqual(stored, toStore) {
		err = r.save(id, stored, toStore)
	}
	if err != nil {
		r.install(id, previous)
		return err
	}
	if stored == r.additions[id] {
		delete(r.additions, id)
	}
	if toStore != nil {
		delete(r.marks, toStore.mark())
	}
	return nil
}

// stored returns what the store has for an ID, or will have once the disk has space, or nil.
// The caller holds r.mu.
func (r *registry) stored(id string) *definition {
	if e := r.entries[id]; e != nil {
		return cmp.Or(e.persistent(), r.additions[id])
	}
	return r.additions[id]
}

// admit returns an error if d would exceed a limit, or has a check that belongs to
// another service. The caller holds r.mu.
func (r *registry) admit(d *definition) error {
	_, err := r.admitAll(map[string]*definition{d.Service.ID: d})
	return err
}

// admitAll is like admit for definitions that change together. A nil definition removes its
// ID. admitAll returns the ID that it rejects.
func (r *registry) admitAll(changes map[string]*definition) (rejected string, err error) {
	services, probes := len(r.entries), r.probes
	for id := range changes {
		if e := r.entries[id]; e != nil {
			services, probes = services-1, probes-countProbes(e.Service.Checks)
		}
	}
	for id, d := range changes {
		if d == nil {
			continue
		}
		if err := d.checkSize(); err != nil {
			return id, err
		}
		if services++; services > maxServices {
			return id, fmt.Errorf("%w: this node already has the maximum of %d services", client.ErrTooLarge, maxServices)
		}
		if probes += countProbes(d.Service.Checks); probes > maxProbes {
			return id, fmt.Errorf("%w: a node runs at most %d HTTP, TCP, gRPC and script checks; use TTL checks, or register at another node", client.ErrTooLarge, maxProbes)
		}
		for _, def := range d.Service.Checks {
			c := r.checks[def.ID]
			if c == nil || c.serviceID == id {
				continue
			}
			if owner, changing := changes[c.serviceID]; !changing || owner != nil && indexOfCheck(owner.Service.Checks, def.ID) >= 0 {
				return id, fmt.Errorf("%w: the check ID %q is already used elsewhere on this node; choose another", client.ErrConflict, def.ID)
			}
		}
	}
	return "", nil
}

func countProbes(checks []client.HealthCheck) (n int) {
	for i := range checks {
		if checks[i].TTL == 0 {
			n++
		}
	}
	return n
}

// install puts next into effect, or removes the entry if next is nil. A check whose
// definition is unchanged keeps running. The caller holds r.mu.
func (r *registry) install(id string, next *definition) {
	old := r.entries[id]
	if next == nil {
		next = r.unshadow(id)
	}
	if old != nil && old.held && old.Maintenance || next != nil && next.held {
		wait.Notify(r.unsaved) // see saveHeldMarks
	}
	if next == nil || next.isEmpty() {
		if old != nil {
			for _, def := range old.Service.Checks {
				r.stopCheck(r.checks[def.ID])
			}
			delete(r.entries, id)
			r.publish(old.key)
		}
		return
	}
	e := &entry{definition: next, key: keyOf(r.node, &next.Service)}
	r.entries[id] = e
	wait.Notify(r.heartbeatDue) // e may need more frequent heartbeats
	states := make(map[string]checkState)
	if old == nil {
		r.inherit(e, states)
	} else {
		e.holders, e.last = old.holders, old.last
		if old.bridged != nil && next.bridged == nil {
			r.shadowed[id] = *old.bridged
			if old.key == e.key {
				e.takeOver(old.bridged, states)
			}
		}
		for _, def := range old.Service.Checks {
			c, at := r.checks[def.ID], indexOfCheck(next.Service.Checks, def.ID)
			if at < 0 || !reflect.DeepEqual(def, next.Service.Checks[at]) || !reflect.DeepEqual(c.script, next.scripts[def.ID]) {
				states[def.ID] = checkState{status: c.status, output: c.output, publishedOutput: c.publishedOutput}
				r.stopCheck(c)
			}
		}
	}
	for _, def := range next.Service.Checks {
		if r.checks[def.ID] == nil {
			state, known := states[def.ID]
			if !known {
				state = r.initialState(id, &def)
			}
			r.startCheck(&check{checkState: state, def: def, script: next.scripts[def.ID], serviceID: id})
		}
	}
	r.publishEntry(e)
	if old != nil && old.key != e.key {
		r.publish(old.key)
	}
}

// recordOf returns the current state of e. If latest is false, the checks have the output
// that is replicated. The caller holds r.mu.
func (r *registry) recordOf(e *entry, latest bool) *record {
	rec := &record{Node: r.node, NodeAddress: r.address, Service: e.Service, Held: e.held, Offered: e.offered, Inc: r.inc, Checks: []client.CheckResult{}}
	rec.Service.Checks = nil
	if e.last != nil {
		rec.indexes = e.last.indexes
	}
	if e.Service.ID == "" {
		rec.Service.Meta = r.nodeMeta()
	}
	for _, def := range e.Service.Checks {
		c := r.checks[def.ID]
		result := client.CheckResult{ID: def.ID, Name: def.Name, Type: typeOf(&def), Notes: def.Notes, Status: c.status}
		if latest {
			result.Output = c.output
		} else {
			result.Output = truncate(c.publishedOutput, maxRecordOutput/len(e.Service.Checks))
		}
		rec.Checks = append(rec.Checks, result)
	}
	if e.bridged != nil {
		rec.Checks = append(rec.Checks, e.bridged.results()...)
	} else if e.Service.ID == "" {
		own := rec.Checks // a check with the same ID replaces Consul's, as a service does
		rec.Checks = append(rec.Checks, filter(r.bridgedChecks, func(bridged *client.CheckResult) bool {
			return !slices.ContainsFunc(own, func(c client.CheckResult) bool { return BridgedPrefix+c.ID == bridged.ID })
		})...)
	}
	if e.Maintenance {
		result := client.CheckResult{ID: serviceMaintenancePrefix + e.Service.ID, Name: "Service Maintenance Mode", Type: client.CheckTypeMaintenance, Notes: e.Reason, Status: client.CheckCritical}
		if e.Service.ID == "" {
			result.ID, result.Name = nodeMaintenanceCheck, "Node Maintenance Mode"
		}
		rec.Checks = append(rec.Checks, result)
	}
	return rec
}

// local returns the node, which has the given membership, and its instances. If only is not
// nil, it selects the instance with that ID or, without an ID, the instances with that name.
func (r *registry) local(self Member, only *client.Service) (client.ServiceNode, []client.ServiceInstance) {
	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.metaRecord()
	if e := r.entries[""]; e != nil {
		own = r.recordOf(e, true)
	}
	node := nodeOf(self, alive, own)
	var instances []client.ServiceInstance
	for _, e := range r.selectEntries(only) {
		if e.Service.ID != "" {
			instances = append(instances, r.recordOf(e, true).instance(&node))
		}
	}
	return node, instances
}

// selectEntries returns the entries for local, in key order. The caller must hold r.mu.
func (r *registry) selectEntries(only *client.Service) (selected []*entry) {
	if only != nil && only.ID != "" {
		if e := r.entries[only.ID]; e != nil {
			selected = append(selected, e)
		}
		return selected
	}
	for _, e := range r.entries {
		if only == nil || e.Service.Name == only.Name {
			selected = append(selected, e)
		}
	}
	slices.SortFunc(selected, func(a, b *entry) int { return strings.Compare(a.key, b.key) })
	return selected
}

// close stops all checks. The node's records stay published.
func (r *registry) close() {
	r.changeMu.Lock()
	r.mu.Lock()
	r.closed = true
	for _, c := range r.checks {
		c.expiry.stop()
		c.removal.stop()
		if c.stopProbing != nil {
			c.stopProbing()
		}
	}
	r.mu.Unlock()
	r.changeMu.Unlock()
	r.probing.Wait()
}
