package services

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A service file can mean something else to this node than to the Consul agent, whose own address, TLS
// settings and catalog complete it. This file finds such differences before a reload replaces
// a bridged instance or a bridged check of the node.

func resultOf(results []client.CheckResult, id string) *client.CheckResult {
	if i := slices.IndexFunc(results, func(c client.CheckResult) bool { return c.ID == id }); i >= 0 {
		return &results[i]
	}
	return nil
}

// A trial is one run of a check before it replaces a bridged one.
type trial struct {
	origin  string
	def     client.HealthCheck
	script  Script
	bridged client.CheckStatus // the status that clients see now
}

// Obstacles compares the declarations of ds with the bridged services and checks that they would
// replace, and describes each change of an address, of tags or of health, with its fix. It runs their
// checks once, and changes nothing. The result is invalid if ctx is done.
func (b Bridge) Obstacles(ctx context.Context, ds *Declarations) []string {
	r := b.c.registry
	obstacles, trials := r.compareWithBridged(ds)
	causes := make([]string, len(trials))
	var running sync.WaitGroup
	for i, t := range trials {
		running.Go(func() { causes[i] = t.run(ctx, r.dial) })
	}
	running.Wait()
	obstacles = append(obstacles, slices.DeleteFunc(causes, func(cause string) bool { return cause == "" })...)
	slices.Sort(obstacles)
	return obstacles
}

// compareWithBridged returns the obstacles that the definitions show, and the trials that may show more.
// A trial needs a current result from Consul to compare with.
func (r *registry) compareWithBridged(ds *Declarations) (obstacles []string, trials []trial) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, d := range ds.byID {
		addTrial := func(def client.HealthCheck, bridged client.CheckStatus) {
			if def.TTL == 0 && bridged != client.CheckCritical {
				trials = append(trials, trial{ds.origins[id], def, d.scripts[def.ID], bridged})
			}
		}
		switch e := r.entries[id]; {
		case id == "":
			for _, def := range d.Service.Checks {
				if bridged := r.currentBridgedCheck(def.ID); bridged != nil && r.checks[def.ID] == nil {
					addTrial(def, bridged.Status)
				}
			}
		case d.declared && e != nil && e.bridged != nil:
			for _, cause := range implicitChanges(&e.bridged.Service, &d.Service, r.address) {
				obstacles = append(obstacles, fmt.Sprintf("%s: the service %q %s", ds.origins[id], id, cause))
			}
			if e.bridged.Outdated != "" {
				continue
			}
			for _, def := range d.Service.Checks {
				if bridged := resultOf(e.bridged.Checks, def.ID); bridged != nil {
					addTrial(def, bridged.Status)
				} else {
					addTrial(def, client.CheckPassing)
				}
			}
		}
	}
	return obstacles, trials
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
	var got result
	select {
	case got = <-results:
	case <-ctx.Done():
		return ""
	}
	if got.status == client.CheckPassing || got.status == t.bridged {
		return ""
	}
	fix := "make it pass for the meshkv agent"
	if t.def.TCPUseTLS || t.def.GRPCUseTLS || strings.HasPrefix(strings.ToLower(t.def.HTTP), "https:") {
		fix = "Consul's TLS settings do not apply here, so restart the meshkv agent, without this file, with SSL_CERT_FILE set to Consul's ca_file, " +
			"set the check's tls_server_name to Consul's server_name, and use a script check for a client certificate"
	}
	return fmt.Sprintf("%s: the check %q would change from %s to %s (%s): %s",
		t.origin, t.def.ID, t.bridged, got.status, display.OneLine(truncate(got.output, maxPublishedOutput)), fix)
}
