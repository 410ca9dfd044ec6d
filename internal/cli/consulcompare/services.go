// Package consulcompare compares the instances and the keys of Consul with those of meshkv, and copies keys
// between the two. It implements "meshkv compare-consul" and "meshkv copy-consul".
package consulcompare

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/services"
)

// A Report is the result of a comparison, and the JSON of "meshkv compare-consul".
type Report struct {
	Instances   int          `json:"instances"` // that both systems have
	Keys        int          `json:"keys"`      // likewise
	Differences []Difference `json:"differences"`
	// Notes says what the move must still take care of, although the systems agree.
	Notes []string `json:"notes"`
}

// A Difference is an instance or a key on which the systems disagree.
type Difference struct {
	Kind   string `json:"kind"`           // "instance" or "key"
	Name   string `json:"name"`           // SERVICE/ID, or the key
	Node   string `json:"node,omitempty"` // of an instance
	Reason string `json:"reason"`
}

// An Entry is an instance in Consul's catalog.
type Entry struct {
	Node struct {
		Node, Address string
		Meta          map[string]string
	}
	Service consulclient.Service
	Checks  []consulclient.Check
}

// A Catalog is Consul's side of a comparison.
type Catalog struct {
	Entries []Entry // all instances, except those of the service consul
	Members []consulclient.Member
	// TLSForChecks means that the checks of the agent use its CA and its certificate.
	TLSForChecks bool
}

// ReadCatalog reads Consul's catalog, and fails if the token may read only a part of it.
func ReadCatalog(ctx context.Context, c *consulclient.Client) (catalog Catalog, err error) {
	agent, err := c.Verify(ctx)
	if err != nil {
		return catalog, err
	}
	catalog.TLSForChecks = agent.DebugConfig.EnableAgentTLSForChecks
	var names map[string][]string
	if err := c.Get(ctx, "catalog/services", "", &names); err != nil {
		return catalog, err
	}
	read := map[string]bool{"consul": true}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if read[strings.ToLower(name)] { // Consul ignores the case in a query
			continue
		}
		read[strings.ToLower(name)] = true
		var entries []Entry
		if err := c.Get(ctx, "health/service/"+name, "", &entries); err != nil {
			return catalog, err
		}
		catalog.Entries = append(catalog.Entries, entries...)
	}
	catalog.Members, err = c.Members(ctx)
	return catalog, err
}

func (e *Entry) host() string { return strings.Trim(cmp.Or(e.Service.Address, e.Node.Address), "[]") }

// isExternal reports whether the entry's node has no Consul agent.
func (e *Entry) isExternal() bool {
	return !slices.ContainsFunc(e.Checks, func(c consulclient.Check) bool { return c.CheckID == "serfHealth" })
}

func (e *Entry) status() client.CheckStatus {
	for _, status := range []client.CheckStatus{client.CheckCritical, client.CheckWarning} {
		if slices.ContainsFunc(e.Checks, func(c consulclient.Check) bool { return c.Status == status }) {
			return status
		}
	}
	return client.CheckPassing
}

// An instanceID identifies an instance in both systems. node is Consul's name for the host.
type instanceID struct{ node, service, id string }

// A comparison holds meshkv's side.
type comparison struct {
	Report
	consulName map[string]string   // of each node
	hasBridge  map[string]bool     // by Consul's name, for each node
	followers  map[string][]string // the nodes that bridge each Consul node
	instances  []client.ServiceInstance
	index      map[instanceID]int
	matched    map[int]bool
	twins      []string // the instances that are registered in both systems
	overridden []string // the bridged instances whose tags may differ from those in their registration
}

// Services compares Consul's catalog with all instances and nodes of meshkv.
func Services(consul Catalog, meshkv client.ServiceResult) Report {
	c := comparison{consulName: map[string]string{}, hasBridge: map[string]bool{}, index: map[instanceID]int{}, matched: map[int]bool{}}
	c.Differences, c.Notes, c.followers = []Difference{}, []string{}, map[string][]string{}
	c.addNodes(meshkv.Nodes)
	c.compareNodes(consul.Entries, meshkv.Nodes)
	for _, in := range meshkv.Instances {
		if !strings.EqualFold(in.Service.Name, "consul") {
			c.index[instanceID{c.consulName[in.Node.Name], strings.ToLower(in.Service.Name), in.Service.ID}] = len(c.instances)
			c.index[instanceID{c.consulName[in.Node.Name], strings.ToLower(in.Service.Name), consulbridge.CopyID(in.Service.ID)}] = len(c.instances)
			c.instances = append(c.instances, in)
		}
	}
	for _, external := range []bool{false, true} { // an external service may also have copies
		for i := range consul.Entries {
			if e := &consul.Entries[i]; e.isExternal() == external {
				c.add(e, c.match(e))
			}
		}
	}
	if len(c.twins) > 0 {
		c.Notes = append(c.Notes, "both systems have a registration, to drain or remove separately, for "+list(c.twins))
	}
	if len(c.overridden) > 0 {
		c.Notes = append(c.Notes, "with enable_tag_override, a changed tag reaches meshkv only when Consul's agent syncs, for "+list(c.overridden))
	}
	if consul.TLSForChecks {
		c.Notes = append(c.Notes, "enable_agent_tls_for_checks does not apply to the checks that applications register at meshkv; start its agents with SSL_CERT_FILE set to Consul's ca_file")
	}
	var unseen []string
	for _, m := range consul.Members {
		if _, known := c.hasBridge[m.Name]; !known {
			unseen = append(unseen, m.Name)
		}
	}
	if len(unseen) > 0 {
		c.Notes = append(c.Notes, "these Consul nodes have no meshkv: "+list(unseen))
	}
	var bridged []string
	for i := range c.instances {
		in := &c.instances[i]
		if consulbridge.IsBridged(in) {
			bridged = append(bridged, in.Node.Name)
		}
		if !c.matched[i] {
			c.Differences = append(c.Differences, Difference{"instance", in.Service.Name + "/" + in.Service.ID, in.Node.Name, c.whyNotInConsul(in)})
		}
	}
	if count := len(bridged); count > 0 {
		c.Notes = append(c.Notes, fmt.Sprintf("only the bridge publishes %s, on %s", display.Plural(count, "instance"), list(bridged)))
	}
	return c.Report
}

// add records a difference, unless reason is empty.
func (c *comparison) add(e *Entry, reason string) {
	if reason != "" {
		c.Differences = append(c.Differences, Difference{"instance", e.Service.Service + "/" + e.Service.ID, e.Node.Node, reason})
	}
}

// addNodes records which Consul node each node follows, and notes the checks that only Consul has.
func (c *comparison) addNodes(nodes []client.ServiceNode) {
	for _, n := range nodes {
		name, bridged := n.Name, false
		var checks []string
		for _, check := range n.Checks {
			id, fromConsul := strings.CutPrefix(check.ID, services.BridgedPrefix)
			switch {
			case check.ID == consulbridge.NodeCheck:
				name, bridged = check.Notes, true
				c.followers[name] = append(c.followers[name], n.Name)
			case fromConsul && !slices.ContainsFunc(n.Checks, func(own client.CheckResult) bool { return own.ID == id }):
				checks = append(checks, id)
			}
		}
		c.consulName[n.Name], c.hasBridge[name] = name, bridged
		if !strings.EqualFold(name, n.Name) {
			c.Notes = append(c.Notes, fmt.Sprintf("the node %s is called %s in Consul, so its DNS name differs", n.Name, name))
		}
		if len(checks) > 0 {
			c.Notes = append(c.Notes, fmt.Sprintf("only the bridge publishes these checks of the node %s: %s", n.Name, list(checks)))
		}
	}
}

// compareNodes notes the addresses and the metadata in which nodes differ from their Consul nodes.
func (c *comparison) compareNodes(entries []Entry, nodes []client.ServiceNode) {
	onNode := make(map[string]*Entry)
	for i := range entries {
		onNode[entries[i].Node.Node] = &entries[i]
	}
	for _, n := range nodes {
		e := onNode[c.consulName[n.Name]]
		if e == nil {
			continue
		}
		if !strings.EqualFold(e.Node.Address, n.Address) {
			c.Notes = append(c.Notes, fmt.Sprintf("the node %s has the address %s in Consul, but %s in meshkv, which applications get if they register there without an address; set --advertise, or give them one",
				n.Name, e.Node.Address, n.Address))
		}
		var keys []string
		for key, value := range e.Node.Meta {
			if n.Meta[key] != value && !strings.HasPrefix(key, "consul-") { // Consul sets those itself
				keys = append(keys, key)
			}
		}
		if len(keys) > 0 {
			c.Notes = append(c.Notes, fmt.Sprintf("the node %s differs from Consul's in the metadata %s; set --node-meta", n.Name, list(keys)))
		}
	}
}

// match finds e in meshkv, and returns how it differs there, or "".
func (c *comparison) match(e *Entry) (reason string) {
	id := instanceID{e.Node.Node, strings.ToLower(e.Service.Service), e.Service.ID}
	if e.isExternal() {
		return c.matchExternal(e)
	}
	i, found := c.index[id]
	bridged, known := c.hasBridge[e.Node.Node]
	switch {
	case found && c.matched[i]:
		return "twice in Consul"
	case found:
		c.matched[i] = true
		c.Instances++
		in := &c.instances[i]
		if consulbridge.IsBridged(in) && in.Service.EnableTagOverride {
			c.overridden = append(c.overridden, in.Service.ID+" on "+in.Node.Name)
		}
		if consulbridge.IsBridged(in) || consulbridge.IsCopy(&e.Service) {
			return differenceOf(e, in)
		}
		c.twins = append(c.twins, in.Service.ID+" on "+in.Node.Name)
		return cmp.Or(differenceOf(e, in), missingChecks(e, in))
	case e.Service.Kind != "":
		return "only in Consul: meshkv has no service mesh"
	case !known:
		return "only in Consul: its host has no meshkv agent with a working --consul-bridge"
	case !bridged:
		return "only in Consul: the meshkv agent on its host has no working --consul-bridge"
	}
	return "only in Consul: see 'meshkv status' on its host"
}

// matchExternal accepts any instances with the address of e, because several meshkv agents may register an external service.
func (c *comparison) matchExternal(e *Entry) (reason string) {
	var best *client.ServiceInstance // DNS returns the service if any agent finds it healthy
	for i := range c.instances {
		in := &c.instances[i]
		if !strings.EqualFold(in.Service.Name, e.Service.Service) || !strings.EqualFold(in.Host(), e.host()) || in.Service.Port != e.Service.Port {
			continue
		}
		if c.matched[i] && consulbridge.IsExported(in) {
			reason = fmt.Sprintf("twice in Consul: give its registrations at meshkv the metadata %s=false", consulbridge.ExportOption)
		}
		if best == nil || best.Status == client.CheckCritical || in.Status == client.CheckPassing {
			best = in
		}
		c.matched[i] = true
	}
	if best == nil {
		return "only in Consul: no bridge sees an external service, so register it at meshkv"
	}
	c.Instances++
	return cmp.Or(reason, differenceOf(e, best))
}

func (c *comparison) whyNotInConsul(in *client.ServiceInstance) string {
	switch followers := c.followers[c.consulName[in.Node.Name]]; {
	case consulbridge.IsBridged(in) && len(followers) > 1:
		return "the nodes " + list(followers) + " follow the same Consul agent: give each --consul-bridge the agent on its own host"
	case consulbridge.IsBridged(in):
		return "only in meshkv: its Consul agent is down, or may not register it in the catalog"
	case !c.hasBridge[c.consulName[in.Node.Name]]:
		return "only in meshkv: its host has no working --consul-bridge"
	}
	return "only in meshkv: its host needs a working --consul-bridge-export"
}

func differenceOf(e *Entry, in *client.ServiceInstance) string {
	theirMeta, ourMeta := maps.Clone(e.Service.Meta), maps.Clone(in.Service.Meta)
	delete(theirMeta, consulbridge.CopyMark)
	delete(ourMeta, consulbridge.ExportOption)
	delete(theirMeta, consulbridge.ExportOption)
	var all []string
	for _, field := range []struct {
		name           string
		consul, meshkv any
	}{
		{"health", e.status(), in.Status},
		{"address", strings.ToLower(e.host()), strings.ToLower(in.Host())},
		{"port", e.Service.Port, in.Service.Port},
		{"tags", slices.Sorted(slices.Values(e.Service.Tags)), slices.Sorted(slices.Values(in.Service.Tags))},
		{"metadata", theirMeta, ourMeta},
		{"weights", e.Service.Weights, in.Service.Weights},
	} {
		if a, b := fmt.Sprint(field.consul), fmt.Sprint(field.meshkv); a != b {
			all = append(all, fmt.Sprintf("%s: %s in Consul, %s in meshkv", field.name, a, b))
		}
	}
	return strings.Join(all, "; ")
}

// missingChecks names the checks of Consul's registration if meshkv's has fewer. Their IDs may differ.
func missingChecks(e *Entry, in *client.ServiceInstance) string {
	var theirs []string
	for _, c := range e.Checks {
		if c.ServiceID != "" && !c.IsMaintenance() {
			theirs = append(theirs, c.CheckID)
		}
	}
	ours := slices.DeleteFunc(slices.Clone(in.Checks), func(c client.CheckResult) bool { return c.Type == client.CheckTypeMaintenance })
	if len(ours) >= len(theirs) {
		return ""
	}
	return fmt.Sprintf("checks: %s in Consul, only %d in meshkv", list(theirs), len(ours))
}

// list joins the first few distinct names.
func list(names []string) string {
	const shown = 10
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
