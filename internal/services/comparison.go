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
// settings and catalog complete it. This file finds such differences between a declaration and
// the bridged instance, or the bridged check of the node, that it replaces. [Handovers] acts on them.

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

// A comparison holds the differences between a declaration and the bridged instance or check that it would replace.
type comparison struct {
	obstacles  []string // each describes a change of the address, tags or health, and its fix
	trials     []trial  // may find more obstacles
	incomplete bool     // a check has no trial, as when its result in Consul is critical or outdated

	scripts sync.WaitGroup // of the trials; a script that cannot be killed outlasts its trial
}

// compare returns nil if the declaration of h in ds would replace nothing that is bridged. If replaced is set, it
// also compares with a bridged instance or check that a local one has already replaced. A trial needs a current
// result from Consul to compare with. The caller holds r.mu.
func (r *registry) compare(ds *Declarations, h handover, replaced bool) *comparison {
	c, d, origin := new(comparison), ds.byID[h.Service], ds.origins[h.Service]
	addTrial := func(def client.HealthCheck, bridged client.CheckStatus) {
		switch {
		case def.TTL != 0:
		case bridged == client.CheckCritical:
			c.incomplete = true
		default:
			c.trials = append(c.trials, trial{origin, def, d.scripts[def.ID], bridged})
		}
	}
	if h.NodeCheck != "" {
		bridged := r.currentBridgedCheck(h.NodeCheck)
		if bridged == nil || !replaced && r.checks[h.NodeCheck] != nil {
			return nil
		}
		addTrial(d.Service.Checks[indexOfCheck(d.Service.Checks, h.NodeCheck)], bridged.Status)
		return c
	}
	var bridged *BridgedService
	if shadowed, ok := r.shadowed[h.Service]; ok && replaced {
		bridged = &shadowed
	} else if e := r.entries[h.Service]; e != nil && e.bridged != nil {
		bridged = e.bridged
	} else {
		return nil
	}
	for _, cause := range implicitChanges(&bridged.Service, &d.Service, r.address) {
		c.obstacles = append(c.obstacles, fmt.Sprintf("%s: the service %q %s", origin, h.Service, cause))
	}
	if bridged.Outdated != "" {
		c.incomplete = true
		return c
	}
	for _, def := range d.Service.Checks {
		if result := resultOf(bridged.Checks, def.ID); result != nil {
			addTrial(def, result.Status)
		} else {
			addTrial(def, client.CheckPassing)
		}
	}
	return c
}

// runTrials runs all trials concurrently, and adds the obstacles that they find. The result is invalid if ctx is done.
func runTrials(ctx context.Context, dial dialFunc, comparisons ...*comparison) {
	var running sync.WaitGroup
	var mu sync.Mutex
	for _, c := range comparisons {
		for _, t := range c.trials {
			running.Go(func() {
				if cause := t.run(ctx, dial, &c.scripts); cause != "" {
					mu.Lock()
					defer mu.Unlock()
					c.obstacles = append(c.obstacles, cause)
				}
			})
		}
	}
	running.Wait()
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

// run returns why the check is an obstacle, or "". It adds the check's script, if any, to scripts.
func (t trial) run(ctx context.Context, dial dialFunc, scripts *sync.WaitGroup) string {
	type result struct {
		status client.CheckStatus
		output string
	}
	results := make(chan result, 2) // a script that cannot be killed reports twice, and may never return
	report := func(status client.CheckStatus, output string) { results <- result{status, output} }
	if t.script == nil {
		report(probe(ctx, dial, &t.def))
	} else {
		scripts.Go(func() { runScript(ctx, t.script, t.def.Timeout, report) })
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
		fix = "Consul's TLS settings do not apply here, so restart the meshkv agent with SSL_CERT_FILE set to Consul's ca_file, " +
			"set the check's tls_server_name to Consul's server_name, and use a script check for a client certificate"
	}
	return fmt.Sprintf("%s: the check %q would change from %s to %s (%s): %s",
		t.origin, t.def.ID, t.bridged, got.status, display.OneLine(truncate(got.output, maxPublishedOutput)), fix)
}
