package services

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// BridgedPrefix starts the ID of each check of the node that comes from a [Bridge].
	BridgedPrefix = "_consul:"
	// BridgeCheck and an instance's ID name the last check of each bridged instance, which is critical while the
	// other results are outdated.
	BridgeCheck = "_consul_bridge:"
	// bridgedResultAge is how long after a change the result of a bridged check may still be from
	// before it. Consul does not say when a check has run.
	bridgedResultAge = 30 * time.Second
	// maxBridgedText limits the name and the notes of a bridged check, so that every record fits in a value.
	maxBridgedText = 128
)

// A BridgedService is an instance whose checks the Consul agent on this host runs.
type BridgedService struct {
	Service client.Service // without checks
	Checks  []client.CheckResult
	// Outdated, unless empty, says why the bridge cannot confirm Checks. The instance is then critical.
	Outdated string
}

// results returns the checks of the instance's record.
func (in *BridgedService) results() []client.CheckResult {
	own := client.CheckResult{ID: BridgeCheck + in.Service.ID, Name: "Consul bridge", Status: client.CheckPassing}
	if in.Outdated != "" {
		own.Status, own.Output = client.CheckCritical, truncate(in.Outdated, maxPublishedOutput)
	}
	return append(slices.Clip(in.Checks), own)
}

// bridgeState is the part of a registry that a Bridge sets. registry.mu protects it.
type bridgeState struct {
	shadowed       map[string]BridgedService // by ID: the bridged instances that a client has replaced
	bridgedChecks  []client.CheckResult      // of the node
	bridgeCurrent  bool                      // bridgedChecks are not left over from the previous run, or from before the bridge lost Consul
	bridgeReads    int                       // how many successful reads of Consul this run has published, up to 2
	bridgeProblems map[string]problem.Problem
}

// A Bridge publishes the services of another agent as this node's. They are not stored. A client's
// registration, a hold or a service file takes an ID over, together with its health and maintenance.
// A Bridge is safe for concurrent use.
type Bridge struct{ c *Catalog }

// A BridgeHost is a node.Agent that may use the node's [Bridge].
type BridgeHost interface {
	// Bridges returns the value for Config.Bridged.
	Bridges() bool
}

// Bridge returns the node's bridge.
func (c *Catalog) Bridge() Bridge { return Bridge{c} }

// Publish replaces the bridged instances, and the bridged checks of the node. A nil nodeChecks means that those
// are unknown: maintenance then stays, but a failure ends, because nothing would ever report the recovery.
// It writes only what has changed, and retains its arguments. The error lists the instances that it has skipped.
func (b Bridge) Publish(instances []BridgedService, nodeChecks []client.CheckResult) error {
	r := b.c.registry
	if b.c.replica.Load() == nil {
		if err := b.c.prepareWrite(); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return client.ErrDraining
	}
	r.bridgeCurrent = nodeChecks != nil
	if nodeChecks != nil { // first, so that no instance of a drained host appears healthy
		r.bridgeReads = min(r.bridgeReads+1, 2)
		r.setBridgedChecks(publishable(nodeChecks, r.bridgedChecks))
	} else if time.Since(r.graceEnds) >= restartGrace { // well after the instances of the previous run, which are not marked as outdated, are gone
		defer r.dropFailedBridgedChecks()
	}
	clear(r.shadowed)
	var errs []error
	wanted := make(map[string]bool, len(instances))
	for _, in := range instances {
		if err := r.bridge(in); err != nil {
			errs = append(errs, fmt.Errorf("the service ID %.60q: %w", in.Service.ID, err))
		} else {
			wanted[in.Service.ID] = true
		}
	}
	for id, e := range r.entries {
		if e.bridged != nil && !wanted[id] {
			r.install(id, nil)
		}
	}
	return errors.Join(errs...)
}

// bridge installs an instance, unless it is unchanged or a client has its ID. The caller holds r.mu.
func (r *registry) bridge(in BridgedService) error {
	id := in.Service.ID
	var old BridgedService
	if e := r.entries[id]; e != nil && e.bridged != nil {
		old = *e.bridged
	}
	in.Checks = publishable(in.Checks, old.Checks)
	if r.clientEntry(id) != nil {
		r.shadowed[id] = in
		return nil
	}
	if (in.Outdated == "") == (old.Outdated == "") && slices.Equal(in.Checks, old.Checks) && reflect.DeepEqual(in.Service, old.Service) {
		return nil
	}
	d, err := in.definition()
	if err == nil {
		err = r.admit(d)
	}
	if err == nil {
		r.install(id, d)
	}
	return err
}

func (in BridgedService) definition() (*definition, error) {
	s, err := normalizeService(in.Service)
	return &definition{Service: s, transient: true, bridged: &in}, cmp.Or(err, (&definition{Service: s}).checkSize())
}

// unshadow returns the bridged instance that takes the place of a client's without a gap, or nil. The caller holds r.mu.
func (r *registry) unshadow(id string) *definition {
	if in, ok := r.shadowed[id]; ok {
		delete(r.shadowed, id)
		if d, err := in.definition(); err == nil { // otherwise the next call of Publish reports it
			return d
		}
	}
	return nil
}

// publishable returns checks within the limits of a record. As for the node's own checks, the output
// changes only with the status, so a check that has kept its status keeps its output from old.
func publishable(checks, old []client.CheckResult) []client.CheckResult {
	checks = slices.Clone(checks)
	if len(checks) > maxChecks { // keep the worst
		rank := map[client.CheckStatus]int{client.CheckWarning: 1, client.CheckPassing: 2}
		slices.SortStableFunc(checks, func(a, b client.CheckResult) int { return cmp.Compare(rank[a.Status], rank[b.Status]) })
		checks = checks[:maxChecks]
	}
	clip := func(text *string, limit int) {
		if len(*text) > limit {
			*text = truncate(*text, limit)
		}
	}
	for i := range checks {
		c := &checks[i]
		clip(&c.ID, maxBridgedText)
		clip(&c.Name, maxBridgedText)
		clip(&c.Notes, maxBridgedText)
		if at := slices.IndexFunc(old, func(o client.CheckResult) bool { return o.ID == c.ID }); at >= 0 && old[at].Status == c.Status && old[at].Output != "" {
			c.Output = old[at].Output
		}
		clip(&c.Output, min(maxPublishedOutput, maxRecordOutput/len(checks)))
	}
	return checks
}

// setBridgedChecks replaces the bridged checks of the node. The caller holds r.mu.
func (r *registry) setBridgedChecks(checks []client.CheckResult) {
	if !slices.Equal(checks, r.bridgedChecks) {
		r.bridgedChecks = checks
		r.publishOwnRecord()
	}
}

// dropFailedBridgedChecks keeps only the bridged checks of the node that pass, or stand for maintenance. The caller holds r.mu.
func (r *registry) dropFailedBridgedChecks() {
	r.setBridgedChecks(filter(r.bridgedChecks, func(c *client.CheckResult) bool {
		return c.Status == client.CheckPassing || c.Type == client.CheckTypeMaintenance
	}))
}

// inheritBridgedChecks takes the bridged checks of the node over from its previous run. They end
// with the restart's grace period unless this run has a bridge too. The caller holds r.mu.
func (r *registry) inheritBridgedChecks(bridged bool) {
	previous := r.leftover(r.ownKey())
	if previous == nil {
		return
	}
	r.bridgedChecks = filter(previous.Checks, func(c *client.CheckResult) bool { return strings.HasPrefix(c.ID, BridgedPrefix) })
	if len(r.bridgedChecks) > 0 && !bridged {
		time.AfterFunc(restartGrace, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if !r.closed {
				r.setBridgedChecks(nil)
			}
		})
	}
}

// takeOver gives e, which replaces a bridged instance, the maintenance of that instance, and stores the
// states of its checks in states.
func (e *entry) takeOver(old *BridgedService, states map[string]checkState) {
	for _, c := range old.Checks {
		if c.Type == client.CheckTypeMaintenance {
			d := *e.definition
			d.Maintenance, d.Reason, e.definition = true, c.Notes, &d
		} else if old.Outdated == "" && checkStatus(c.Status) == nil {
			states[c.ID] = checkState{status: c.Status, output: c.Output, publishedOutput: c.Output}
		}
	}
}

// currentBridgedCheck returns Consul's result for a check of the node, or nil if the bridge cannot confirm one. The caller holds r.mu.
func (r *registry) currentBridgedCheck(id string) *client.CheckResult {
	if !r.bridgeCurrent {
		return nil
	}
	return resultOf(r.bridgedChecks, BridgedPrefix+id)
}

// initialState returns the state of a new check of the service id. A check of the node continues with the
// current result of the bridged one that it replaces. The caller holds r.mu.
func (r *registry) initialState(id string, def *client.HealthCheck) checkState {
	if c := r.currentBridgedCheck(def.ID); id == "" && c != nil && def.TTL == 0 && checkStatus(c.Status) == nil {
		return checkState{status: c.Status, output: c.Output, publishedOutput: c.Output}
	}
	return checkState{status: def.Status}
}

// bridgesOtherService reports whether a bridged instance has the ID of s, and another name. The caller holds r.mu.
func (r *registry) bridgesOtherService(s *client.Service) bool {
	e := r.entries[s.ID]
	return e != nil && e.bridged != nil && e.key != keyOf(r.node, s)
}

// checkBridgedMaintenance returns an error if the bridge keeps the node in maintenance.
func (r *registry) checkBridgedMaintenance() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.ContainsFunc(r.bridgedChecks, func(c client.CheckResult) bool { return c.Type == client.CheckTypeMaintenance }) {
		return fmt.Errorf("%w: meshkv no longer drains this node, but the Consul agent on its host still does; end the maintenance there too, or remove --consul-bridge", client.ErrConflict)
	}
	return nil
}

func errBridged(id string) error {
	return fmt.Errorf("%w: the service ID %q comes from the Consul agent on this host; change it there, or register it here first", client.ErrConflict, id)
}

// Report sets the bridge's problem with the given subject. An empty cause clears it.
func (b Bridge) Report(subject, cause, fix string) {
	r := b.c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	_, had := r.bridgeProblems[subject]
	switch {
	case cause != "":
		if !had {
			r.log.Warn(cause, "fix", fix)
		}
		r.bridgeProblems[subject] = problem.Problem{Code: problem.ConsulBridge, Subject: subject, Cause: cause, Fix: fix}
	case had:
		r.log.Info("the Consul bridge has recovered", "problem", subject)
		delete(r.bridgeProblems, subject)
	}
}

func (r *registry) bridgeWarnings() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.bridgeProblems), func(a, b problem.Problem) int { return strings.Compare(a.Subject, b.Subject) })
}
