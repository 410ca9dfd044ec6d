package services

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A service file can mean something else to this node than to the Consul agent, whose own address, TLS
// settings and catalog complete it. This file finds such differences before a declaration replaces
// what the bridge publishes.

// A Handover names a declaration that replaces a bridged one: a service, or else a check of the node.
type Handover struct{ ServiceID, NodeCheckID string }

// Obstacles maps each handover that would change the answers to clients to its causes and their fixes.
type Obstacles map[Handover][]string

// String lists all causes.
func (o Obstacles) String() string {
	return strings.Join(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(o))...))), "; ")
}

// Without returns the declarations other than those of the given handovers.
func (ds *Declarations) Without(handovers []Handover) *Declarations {
	rest := &Declarations{byID: maps.Clone(ds.byID), origins: ds.origins, owners: maps.Clone(ds.owners)}
	for _, h := range handovers {
		if h.ServiceID != "" {
			delete(rest.byID, h.ServiceID)
			maps.DeleteFunc(rest.owners, func(_, owner string) bool { return owner == h.ServiceID })
		} else {
			rest.byID[""] = new(rest.byID[""].withoutCheck(h.NodeCheckID))
			delete(rest.owners, h.NodeCheckID)
		}
	}
	return rest
}

// HandoversAtStart returns the declarations of ds that were still bridged in the node's previous run.
// A node that starts must withhold them until it has started the bridge, and looked for obstacles.
func (b Bridge) HandoversAtStart(ds *Declarations) (handovers []Handover, _ error) {
	if len(ds.byID) == 0 {
		return nil, nil
	}
	if err := b.c.prepareWrite(); err != nil {
		return nil, err
	}
	r := b.c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	r.beforeRestart = make(map[string]*record)
	for id, d := range ds.byID {
		key := keyOf(r.node, &d.Service)
		previous := r.deleted[key]
		if previous == nil {
			value, _ := r.published(key) // without a replica there is no record
			previous = decodeRecord(key, value)
		}
		switch {
		case previous == nil:
		case id == "":
			for _, c := range d.Service.Checks {
				if resultOf(previous.Checks, BridgedPrefix+c.ID) != nil {
					handovers = append(handovers, Handover{NodeCheckID: c.ID})
				}
			}
		case d.declared && resultOf(previous.Checks, BridgeCheck+id) != nil:
			handovers, r.beforeRestart[id] = append(handovers, Handover{ServiceID: id}), previous
		}
	}
	return handovers, nil
}

func resultOf(results []client.CheckResult, id string) *client.CheckResult {
	if i := slices.IndexFunc(results, func(c client.CheckResult) bool { return c.ID == id }); i >= 0 {
		return &results[i]
	}
	return nil
}

// A trial is one run of a check before its handover.
type trial struct {
	handover Handover
	origin   string
	def      client.HealthCheck
	script   Script
	bridged  client.CheckStatus // the status that clients see until the handover
}

// Obstacles compares the declarations of ds with the bridged services and checks that they would
// replace. It runs their checks once, and changes nothing.
func (b Bridge) Obstacles(ctx context.Context, ds *Declarations) Obstacles {
	r := b.c.registry
	obstacles, trials := r.compareWithBridged(ds)
	causes := make([]string, len(trials))
	var running sync.WaitGroup
	for i, t := range trials {
		running.Go(func() { causes[i] = t.run(ctx, r.dial) })
	}
	running.Wait()
	for i, t := range trials {
		if causes[i] != "" {
			obstacles[t.handover] = append(obstacles[t.handover], causes[i])
		}
	}
	return obstacles
}

// compareWithBridged returns the obstacles that the definitions show, and the trials that may show more.
func (r *registry) compareWithBridged(ds *Declarations) (obstacles Obstacles, trials []trial) {
	r.mu.Lock()
	defer r.mu.Unlock()
	obstacles = make(Obstacles)
	for id, d := range ds.byID {
		addTrial := func(h Handover, def client.HealthCheck, bridged client.CheckStatus) {
			if def.TTL == 0 && bridged != client.CheckCritical {
				trials = append(trials, trial{h, ds.origins[id], def, d.scripts[def.ID], bridged})
			}
		}
		switch was := r.lastBridged(id); {
		case id == "":
			for _, def := range d.Service.Checks {
				if bridged := resultOf(r.bridgedChecks, BridgedPrefix+def.ID); bridged != nil && r.checks[def.ID] == nil {
					addTrial(Handover{NodeCheckID: def.ID}, def, bridged.Status)
				}
			}
		case d.declared && was != nil:
			h := Handover{ServiceID: id}
			for _, cause := range implicitChanges(&was.Service, &d.Service, r.address) {
				obstacles[h] = append(obstacles[h], fmt.Sprintf("%s: the service %q %s", ds.origins[id], id, cause))
			}
			for _, def := range d.Service.Checks {
				if bridged := resultOf(was.Checks, def.ID); bridged != nil {
					addTrial(h, def, bridged.Status)
				} else {
					addTrial(h, def, client.CheckPassing)
				}
			}
		}
	}
	return obstacles, trials
}

// lastBridged returns the bridged instance that a declaration of id would replace, or nil. The caller holds r.mu.
func (r *registry) lastBridged(id string) *BridgedService {
	if e := r.entries[id]; e != nil {
		return e.bridged
	}
	if previous := r.beforeRestart[id]; previous != nil { // after a boot, Consul may start later
		return &BridgedService{Service: previous.Service, Checks: previous.Checks}
	}
	return nil
}

// implicitChanges describes how declared differs from bridged even if both come from the same file.
func implicitChanges(bridged, declared *client.Service, nodeAddress string) (causes []string) {
	if was := cmp.Or(bridged.Address, nodeAddress); declared.Address == "" && !strings.EqualFold(was, nodeAddress) {
		causes = append(causes, fmt.Sprintf("has no address, so it would change from %s to this node's %s: set its address to %[1]q", was, nodeAddress))
	}
	sameTags := slices.Equal(slices.Sorted(slices.Values(bridged.Tags)), slices.Sorted(slices.Values(declared.Tags)))
	if bridged.EnableTagOverride && (declared.EnableTagOverride || !sameTags) {
		quoted := strings.ReplaceAll(fmt.Sprintf("%q", bridged.Tags), `" "`, `", "`)
		causes = append(causes, "gets its tags from Consul's catalog, which meshkv would no longer follow: "+
			"stop changing them there, remove enable_tag_override from this file, and set its tags to "+quoted)
	}
	return causes
}

// run returns why the check is an obstacle, or "".
func (t trial) run(ctx context.Context, dial dialFunc) string {
	type result struct {
		status client.CheckStatus
		output string
	}
	results := make(chan result, 2) // a script that cannot be killed reports twice, and may never return
	report := func(status client.CheckStatus, output string) { results <- result{status, output} }
	if t.script == nil {
		report(probe(ctx, dial, &t.def))
	} else {
		go runScript(ctx, t.script, t.def.Timeout, report)
	}
	got := <-results
	if got.status == client.CheckPassing || got.status == t.bridged {
		return ""
	}
	fix := "make it pass for the meshkv agent"
	if t.def.TCPUseTLS || t.def.GRPCUseTLS || strings.HasPrefix(strings.ToLower(t.def.HTTP), "https:") {
		fix = "Consul's TLS settings do not apply here, so start the meshkv agent with SSL_CERT_FILE set to Consul's ca_file, " +
			"set the check's tls_server_name to Consul's server_name, and use a script check for a client certificate"
	}
	return fmt.Sprintf("%s: the check %q would change from %s to %s (%s): %s",
		t.origin, t.def.ID, t.bridged, got.status, display.OneLine(truncate(got.output, maxPublishedOutput)), fix)
}
