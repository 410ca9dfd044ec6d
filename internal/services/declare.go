package services

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/meshkv/meshkv/client"
)

// Declarations are the services and checks in a node's service files. They are not stored,
// because the node reads the files again at each start. The zero value is empty.
type Declarations struct {
	// byID has the definitions by service ID. One without a name only adds its checks to
	// the node, or to a service that a client has registered.
	byID    map[string]*definition
	origins map[string]string // where each definition starts, for errors
	owners  map[string]string // the service ID of each check
}

// AddService adds s, which is defined at origin. The check s.Checks[i] runs scripts[i],
// unless that is nil. Add all services before the first call of AddCheck.
func (ds *Declarations) AddService(origin string, s client.Service, scripts []Script) error {
	s, err := normalizeService(s, scripts...)
	if err != nil {
		return err
	}
	if ds.byID[s.ID] != nil {
		return fmt.Errorf("the service ID %q is already defined in %s; give each instance its own id", s.ID, ds.origins[s.ID])
	}
	d := &definition{Service: s, transient: true, declared: true}
	d.Service.Checks = nil
	ds.put(origin, d)
	for i, c := range s.Checks {
		if err := ds.attach(d, c, scripts[i]); err != nil {
			return err
		}
	}
	return d.checkSize()
}

// AddCheck adds a check to a service, or to the node if serviceID is empty. The script may be
// nil. AddCheck reports whether the check replaces an earlier one with the same ID.
func (ds *Declarations) AddCheck(origin, serviceID string, c client.HealthCheck, script Script) (replaced bool, err error) {
	if c, err = normalizeScriptedCheck(c, script); err != nil {
		return false, err
	}
	d := ds.byID[serviceID]
	if d == nil {
		d = &definition{Service: client.Service{ID: serviceID}}
		ds.put(origin, d)
	}
	_, replaced = ds.owners[c.ID]
	return replaced, cmp.Or(ds.attach(d, c, script), d.checkSize())
}

func (ds *Declarations) put(origin string, d *definition) {
	if ds.byID == nil {
		ds.byID, ds.origins, ds.owners = make(map[string]*definition), make(map[string]string), make(map[string]string)
	}
	ds.byID[d.Service.ID], ds.origins[d.Service.ID] = d, origin
}

func (ds *Declarations) attach(d *definition, c client.HealthCheck, script Script) error {
	if owner, used := ds.owners[c.ID]; used && owner != d.Service.ID {
		return fmt.Errorf("the check ID %q is already used in %s; give each check its own id", c.ID, ds.origins[owner])
	}
	ds.owners[c.ID] = d.Service.ID
	*d = d.withCheck(c, true).withScript(c.ID, script)
	return nil
}

// Declare replaces the node's previous declarations with ds, which must not be modified
// afterwards. It reports whether that has changed any definition. Unchanged checks keep
// running, and unchanged services are not published again. Unless the disk fails, an error
// means that nothing has changed. A node that is short of disk space or memory accepts ds, because
// it could not start otherwise.
//
// A declared service replaces a client's registration with the same ID. The checks and the
// maintenance that clients add to a declared service last for as long as the service does.
func (c *Catalog) Declare(ds *Declarations) (changed bool, err error) {
	return c.declare(ds, false, nil)
}

var errOutdated = errors.New("the precondition of the declaration no longer holds")

// declareChanges is like Declare, but skips the unchanged declarations, so that it does not undo what clients
// have done to their services. Unless valid is nil, it first calls valid with the registry's locks held, and
// fails with errOutdated if the result is false.
func (c *Catalog) declareChanges(ds *Declarations, valid func() bool) error {
	_, err := c.declare(ds, true, valid)
	return err
}

func (c *Catalog) declare(ds *Declarations, changesOnly bool, valid func() bool) (changed bool, err error) {
	if len(ds.byID) > 0 {
		if err := c.prepareWrite(); err != nil {
			return false, err
		}
	}
	r := c.registry
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false, client.ErrDraining
	}
	if valid != nil && !valid() {
		return false, errOutdated
	}
	plan, err := r.plan(ds, changesOnly)
	if err != nil {
		return false, err
	}
	changed = !reflect.DeepEqual(r.declared, ds.byID) && len(r.declared)+len(ds.byID) > 0

	// A check that moves to another service must stop before it starts there.
	for id, owner := range ds.owners {
		if c := r.checks[id]; c != nil && c.serviceID != owner && plan[owner] != nil {
			next := r.entries[c.serviceID].withoutCheck(id)
			if err := r.commit(c.serviceID, &next); err != nil {
				return true, err
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(plan)) {
		// A bridged instance outlasts the removal of a declaration that a client has already deregistered.
		if e := r.entries[id]; plan[id] != nil || e == nil || e.bridged == nil {
			if err := r.commit(id, plan[id]); err != nil {
				return true, err
			}
		}
		if r.declared[id] = ds.byID[id]; ds.byID[id] == nil {
			delete(r.declared, id)
		}
	}
	return changed, nil
}

// plan returns the new definition of each ID that ds affects, or nil for a removal. It fails if
// the registry cannot admit them. The caller holds r.mu.
func (r *registry) plan(ds *Declarations, changesOnly bool) (_ map[string]*definition, err error) {
	plan := make(map[string]*definition)
	for _, id := range slices.Concat(slices.Collect(maps.Keys(r.declared)), slices.Sorted(maps.Keys(ds.byID))) {
		if e := r.entries[id]; e != nil && e.held && ds.byID[id] == nil {
			continue // a process has taken the ID over
		}
		if changesOnly && reflect.DeepEqual(r.declared[id], ds.byID[id]) {
			continue
		}
		if plan[id], err = r.redeclared(id, r.declared[id], ds.byID[id]); err != nil {
			return nil, fmt.Errorf("%s: %w", ds.origins[id], err)
		}
	}
	if id, err := r.admitAll(plan); err != nil {
		return nil, fmt.Errorf("%s: %w", cmp.Or(ds.origins[id], "service "+id), err)
	}
	return plan, nil
}

// Check returns the error with which a node that starts would reject ds, given the services that
// are registered in its store dir. The directory may be "". Check runs no health checks.
func (ds *Declarations) Check(dir string) error {
	if len(ds.byID) == 0 {
		return nil
	}
	stored, err := store{dir}.load()
	if err != nil {
		return err
	}
	r := &registry{entries: make(map[string]*entry), checks: make(map[string]*check)}
	for _, d := range stored.definitions {
		r.entries[d.Service.ID] = &entry{definition: d}
		r.probes += countProbes(d.Service.Checks)
		for _, def := range d.Service.Checks {
			r.checks[def.ID] = &check{serviceID: d.Service.ID}
		}
	}
	_, err = r.plan(ds, false)
	return err
}

// redeclared returns the definition that an ID gets if its declaration changes from was to
// now. All three may be nil. The caller holds r.mu.
func (r *registry) redeclared(id string, was, now *definition) (*definition, error) {
	was, now = cmp.Or(was, new(definition)), cmp.Or(now, new(definition))
	var d definition
	e := r.entries[id]
	if e != nil && e.bridged != nil {
		e = nil
	}
	if e != nil {
		d = *e.definition
	}
	switch {
	case d.held:
		return nil, errHeld(id)
	case now.declared && e == nil:
		d = r.withAdditions(*now)
	case now.declared:
		old := d
		d = *now
		d.Maintenance, d.Reason = old.Maintenance, old.Reason
		for _, c := range old.Service.Checks {
			if old.declared && indexOfCheck(now.Service.Checks, c.ID) < 0 && !old.stillDeclared(was, c.ID) {
				d = d.withCheck(c, slices.Contains(old.transientChecks, c.ID))
			}
		}
	case id != "" && (e == nil || d.declared):
		if len(now.Service.Checks) > 0 {
			return nil, fmt.Errorf("%w: the check %q belongs to the service ID %.60q, which is not defined", client.ErrNotFound, now.Service.Checks[0].ID, id)
		}
		return nil, nil
	default:
		for _, c := range was.Service.Checks {
			if indexOfCheck(now.Service.Checks, c.ID) < 0 && d.stillDeclared(was, c.ID) {
				d = d.withoutCheck(c.ID)
			}
		}
		for _, c := range now.Service.Checks {
			d = d.withCheck(c, true).withScript(c.ID, now.scripts[c.ID])
		}
	}
	return &d, nil
}

// stillDeclared reports whether a check of d comes from the declaration was, as opposed to
// a client that has registered the same check ID since.
func (d *definition) stillDeclared(was *definition, checkID string) bool {
	return indexOfCheck(was.Service.Checks, checkID) >= 0 && slices.Contains(d.transientChecks, checkID)
}

// currentCheckID returns service:ID for the alias service:ID:1, and any other ID unchanged.
// Version 0.3 numbered the only check inside a declared service if the files added another
// check from outside, and heartbeats still use that ID.
func (d *definition) currentCheckID(id string) string {
	plain := "service:" + d.Service.ID
	if id == plain+":1" && slices.Contains(d.transientChecks, plain) && indexOfCheck(d.Service.Checks, id) < 0 {
		return plain
	}
	return id
}

// withScript returns a copy of d in which the check with the given ID runs script, if that
// is not nil.
func (d definition) withScript(checkID string, script Script) definition {
	if script != nil {
		scripts := map[string]Script{}
		maps.Copy(scripts, d.scripts)
		scripts[checkID], d.scripts = script, scripts
	}
	return d
}
