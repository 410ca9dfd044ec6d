package services

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// This file has the changes that clients can make to a registry. Each calls its Authorizer
// while it holds the registry's lock, because the permission depends on the name under
// which an ID is registered at that moment.

// find returns a copy of the definition with the given ID, if the caller may change it. The
// empty ID selects the node's own definition. The caller holds r.mu.
func (r *registry) find(allow Authorizer, id string) (definition, error) {
	switch e := r.entries[id]; {
	case e != nil && e.bridged != nil:
		return definition{}, cmp.Or(allow(e.Service.Name), errBridged(id))
	case e != nil:
		return *e.definition, allow(e.Service.Name)
	case id == "":
		return definition{}, allow("")
	}
	return definition{}, fmt.Errorf("%w: no service with the ID %.60q is registered at node %s", client.ErrNotFound, id, r.node)
}

// authorize returns an error if the caller may not change the definition with the given ID. It
// lets a call fail before its arguments are examined. The change itself checks again.
func (r *registry) authorize(allow Authorizer, id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.entries[id] == nil && id != "" {
		return nil // the change reports an invalid argument first, and then the unknown ID
	}
	_, err := r.find(allow, id)
	return err
}

// findCheck is like find for the definition that has the given check, which it also returns.
// It accepts the alias of [definition.currentCheckID].
func (r *registry) findCheck(allow Authorizer, checkID string) (definition, *check, error) {
	c := cmp.Or(r.checks[checkID], r.checks[strings.TrimSuffix(checkID, ":1")])
	if c != nil && r.entries[c.serviceID].currentCheckID(checkID) == c.def.ID {
		d, err := r.find(allow, c.serviceID)
		return d, c, err
	}
	return definition{}, nil, fmt.Errorf("%w: no check with the ID %.60q is registered at node %s (an instance's check is named service:ID by default)", client.ErrNotFound, checkID, r.node)
}

func errHeld(id string) error {
	return fmt.Errorf("%w: the service ID %q is held by a running process; stop that process, or put the service into maintenance", client.ErrConflict, id)
}

// register installs s, which is normalized and whose name has been authorized. If that requires a
// write to the store, it fails with diskErr, unless that is nil.
func (r *registry) register(allow Authorizer, s client.Service, o client.RegisterOptions, diskErr error) error {
	return r.change(func() (string, *definition, error) {
		if e := r.entries[s.ID]; e == nil || e.Service.Address != s.Address {
			if err := CheckHost(s.Address); err != nil {
				r.log.Warn("service has an unusable address", "service", s.ID, "err", err)
			}
		}
		next, err := r.registered(allow, s, o)
		if toStore := next.persistent().withoutMaintenance(); err == nil && toStore != nil && !reflect.DeepEqual(toStore, r.stored(s.ID).withoutMaintenance()) {
			err = diskErr
		}
		return s.ID, &next, err
	})
}

// registered returns the definition that results from a registration of s. The caller holds r.mu.
func (r *registry) registered(allow Authorizer, s client.Service, o client.RegisterOptions) (definition, error) {
	next := definition{Service: s, transient: o.Transient}
	if r.clientEntry(s.ID) == nil {
		if e := r.entries[s.ID]; e != nil && e.bridged != nil {
			if err := allow(e.Service.Name); err != nil {
				return next, err
			}
		}
		if o.Transient {
			next = r.withAdditions(next)
		}
		return next, nil
	}
	old, err := r.find(allow, s.ID)
	if err == nil && old.held {
		err = errHeld(s.ID)
	}
	next.Maintenance, next.Reason = old.Maintenance, old.Reason
	for _, c := range old.Service.Checks {
		if o.KeepChecks && indexOfCheck(s.Checks, c.ID) < 0 {
			transient := slices.Contains(old.transientChecks, c.ID) || old.transient && next.transient && !slices.Contains(old.addedChecks, c.ID)
			next = next.withCheck(c, transient).withScript(c.ID, old.scripts[c.ID])
		}
	}
	return next, err
}

func (r *registry) deregister(allow Authorizer, id string) error {
	if id == "" {
		return invalid("the service ID is empty")
	}
	return r.change(func() (string, *definition, error) {
		old, err := r.find(allow, id)
		if err == nil && old.held {
			err = errHeld(id)
		}
		return id, nil, err
	})
}

func (r *registry) setMaintenance(allow Authorizer, id string, on bool, reason string) error {
	err := r.change(func() (string, *definition, error) {
		d, err := r.find(allow, id)
		if d.Maintenance, d.Reason = on, ""; on {
			d.Reason = truncate(reason, maxPublishedOutput)
		}
		return id, &d, err
	})
	if err == nil && !on && id == "" {
		err = r.checkBridgedMaintenance()
	}
	return err
}

// registerCheck adds c, which is normalized, to the definition with the given ID.
func (r *registry) registerCheck(allow Authorizer, id string, c client.HealthCheck, o client.RegisterOptions) error {
	return r.change(func() (string, *definition, error) {
		d, err := r.find(allow, id)
		if err == nil && c.DeregisterCriticalAfter != 0 && (id == "" || d.held) {
			err = invalid("check %q: a check of a node or of a held service cannot deregister anything when it is critical", c.ID)
		}
		d = d.withCheck(c, o.Transient)
		return id, &d, err
	})
}

func (r *registry) deregisterCheck(allow Authorizer, checkID string) error {
	return r.change(func() (string, *definition, error) {
		d, c, err := r.findCheck(allow, checkID)
		if err != nil {
			return "", nil, err
		}
		d = d.withoutCheck(c.def.ID)
		return d.Service.ID, &d, nil
	})
}

func (r *registry) updateCheck(allow Authorizer, checkID string, status client.CheckStatus, output string) error {
	if err := checkStatus(status); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return client.ErrDraining
	}
	_, c, err := r.findCheck(allow, checkID)
	if err != nil {
		return err
	}
	if c.def.TTL == 0 {
		return invalid("check %q has no TTL: the node runs it and determines its status; to take the instance out of service, use maintenance mode", checkID)
	}
	r.restartTTL(c)
	c.latest.record(time.Now(), status, output)
	r.observe(c, status, output)
	return nil
}

// hold registers s, which is normalized, until the returned function is called.
//
// Several clients can hold one ID, as when a client has reconnected before the node
// noticed that its old connection is dead. The instance exists until the last one is gone.
func (r *registry) hold(s client.Service) (release func(), err error) {
	if slices.ContainsFunc(s.Checks, func(c client.HealthCheck) bool { return c.DeregisterCriticalAfter != 0 }) {
		return nil, invalid("a held service ends with its process, so its checks cannot deregister it when they are critical")
	}
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch e := r.clientEntry(s.ID); {
	case r.closed:
		return nil, client.ErrDraining
	case e != nil && (!e.held || e.key != keyOf(r.node, &s)), r.bridgesOtherService(&s):
		return nil, fmt.Errorf("%w: the service ID %q is already registered at node %s; deregister it, or choose another ID", client.ErrConflict, s.ID, r.node)
	}
	h := &holder{s}
	if err := r.installHeld(h); err != nil {
		return nil, err
	}
	e := r.entries[s.ID]
	e.holders = append(e.holders, h)
	return func() { r.release(h) }, nil
}

// installHeld puts the definition of h into effect. The caller holds r.mu.
func (r *registry) installHeld(h *holder) error {
	d := &definition{Service: h.service, transient: true, held: true}
	if e := r.clientEntry(h.service.ID); e != nil {
		d.Maintenance, d.Reason = e.Maintenance, e.Reason
	}
	err := r.admit(d)
	if err == nil {
		r.install(h.service.ID, d)
	}
	return err
}

// release ends a hold. If it was the last one, the instance is gone without waiting for
// the disk writes of other changes.
func (r *registry) release(h *holder) {
	id := h.service.ID
	r.mu.Lock()
	e := r.entries[id]
	if r.closed {
		r.mu.Unlock()
		return
	}
	newest := e.holders[len(e.holders)-1] == h
	e.holders = slices.DeleteFunc(e.holders, func(other *holder) bool { return other == h })
	last := len(e.holders) == 0
	if last {
		r.install(id, nil)
	}
	r.mu.Unlock()
	if newest && !last {
		r.restoreHolder(id)
	}
}

// restoreHolder puts the definition of the newest remaining holder into effect.
func (r *registry) restoreHolder(id string) {
	r.changeMu.Lock() // the definition may add checks, whose IDs a change in progress could claim too
	defer r.changeMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.entries[id]; !r.closed && e != nil && e.held {
		if err := r.installHeld(e.holders[len(e.holders)-1]); err != nil {
			r.log.Warn("failed to restore the definition of a held service; the definition of its previous holder stays in effect", "service", id, "err", err)
		}
	}
}
