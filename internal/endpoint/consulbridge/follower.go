package consulbridge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/services"
)

const (
	// RequestTimeout is the timeout for the bridge's client.
	RequestTimeout = 10 * time.Second
	// pollInterval is how often the bridge reads the agent, whose lists have no blocking queries.
	pollInterval = time.Second
	// verifyInterval is how often the follower checks its permissions if nothing disappears.
	verifyInterval = 30 * time.Second
	// staleAfter is how long results outlast the last successful read, which covers a restart of the agent.
	staleAfter = 10 * time.Second
	// staleAfterStall replaces staleAfter while the agent runs, but its lists time out. Without a leader, an
	// agent blocks them for 7 s for each change that it tries to send to the servers.
	staleAfterStall = 2 * time.Minute
	// pingTimeout limits the request that tells such a stall from a hung agent.
	pingTimeout = 2 * time.Second
)

// NodeCheck is a passing check of each node whose bridge has read a Consul agent. Its notes have the name of Consul's node.
const NodeCheck = services.BridgedPrefix + "_bridge"

// IsBridged reports whether an instance comes from a Consul agent.
func IsBridged(in *client.ServiceInstance) bool {
	return slices.ContainsFunc(in.Checks, func(c client.CheckResult) bool { return strings.HasPrefix(c.ID, services.BridgeCheck) })
}

// A Node is the part of a *node.Node that the bridge uses.
type Node interface {
	Services() client.ServiceCatalog
	ServiceBridge() services.Bridge
}

// Settings are those of the meshkv agent that should equal the Consul agent's.
type Settings struct {
	Datacenter     string
	DNSDomain      string // empty if the agent serves no DNS
	DNSOnlyPassing bool
}

// A Follower publishes the services of a Consul agent as a node's. It is not safe for concurrent use.
type Follower struct {
	poller
	catalog client.ServiceCatalog
	bridge  services.Bridge
	own     Settings

	agent              consulclient.Agent
	address            string // of the Consul node, or empty if the meshkv node has the same
	previous, current  snapshot
	readAt, verifiedAt time.Time // verifiedAt is zero after a failure
}

// NewFollower returns a follower that has not read the agent yet.
func NewFollower(n Node, consul *consulclient.Client, own Settings) *Follower {
	return &Follower{poller: poller{consul: consul}, catalog: n.Services(), bridge: n.ServiceBridge(), own: own}
}

// Run calls Step until ctx is done.
func (f *Follower) Run(ctx context.Context) {
	for wait.Sleep(ctx, pollInterval) == nil {
		f.Step(ctx)
	}
}

// Step reads the agent once, and publishes the result or the failure.
func (f *Follower) Step(ctx context.Context) {
	err := f.read(ctx)
	stalled := false
	if err != nil {
		f.verifiedAt, stalled = time.Time{}, f.isStalled(ctx, err)
	}
	if ctx.Err() != nil || err != nil && time.Since(f.readAt) < staleAfter {
		return
	}
	if stalled && time.Since(f.readAt) < staleAfterStall {
		f.bridge.Report("read", "this node publishes old results, because the Consul agent at "+f.consul.Addr()+" does not list its services in time",
			"restore Consul's leader, or stop its remaining servers, for which the agent waits")
		return
	}
	instances, nodeChecks := f.current.bridged(f.address)
	if err != nil {
		cause := fmt.Sprintf("this node cannot read the Consul agent at %s: %s", f.consul.Addr(), display.OneLine(err.Error()))
		f.bridge.Report("read", cause, fixFor(err))
		for i := range instances {
			instances[i].Outdated = cause
		}
		nodeChecks = nil
	} else {
		f.bridge.Report("read", "", "")
		nodeChecks = append(nodeChecks, client.CheckResult{ID: NodeCheck, Name: "Consul bridge", Notes: f.agent.Config.NodeName, Status: client.CheckPassing})
	}
	if err := f.bridge.Publish(instances, nodeChecks); err == nil {
		f.bridge.Report("publish", "", "")
	} else if !errors.Is(err, client.ErrDraining) {
		f.bridge.Report("publish", fmt.Sprintf("this node does not publish all services of its Consul agent: %.600s", display.OneLine(err.Error())),
			"change the registration at Consul")
	}
}

// isStalled reports whether err is a timeout of an agent that still answers other requests.
func (f *Follower) isStalled(ctx context.Context, err error) bool {
	if !errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	_, err = f.consul.Members(ctx)
	return err == nil
}

// read updates f.current. A list that the ACLs have emptied looks like a deregistration, so read
// verifies the token before it trusts the agent again, and whenever something has disappeared.
func (f *Follower) read(ctx context.Context) error {
	if time.Since(f.verifiedAt) >= verifyInterval {
		if err := f.verify(ctx); err != nil {
			return err
		}
	}
	s, err := f.poll(ctx)
	if err == nil && s.lacksAnyOf(f.current) {
		err = f.verify(ctx)
	}
	if err == nil {
		f.previous, f.current, f.readAt = s, s.settle(f.previous, f.current), time.Now()
	}
	return err
}

func (f *Follower) verify(ctx context.Context) error {
	agent, err := f.consul.Verify(ctx)
	if err != nil {
		return err
	}
	local, err := f.catalog.Local(ctx)
	if err != nil {
		return err
	}
	f.agent, f.address, f.verifiedAt = agent, agent.Member.Addr, time.Now()
	if f.address == local.Nodes[0].Address {
		f.address = ""
	}
	f.compareSettings(agent)
	return nil
}

// compareSettings reports the settings with which clients would get other answers than from Consul.
func (f *Follower) compareSettings(theirs consulclient.Agent) {
	report := func(setting string, differs bool, format string, args ...any) {
		var cause string
		if differs {
			cause = fmt.Sprintf(format, args...)
		}
		f.bridge.Report(setting, cause, "set --"+setting+" to Consul's")
	}
	report("datacenter", !strings.EqualFold(theirs.Config.Datacenter, f.own.Datacenter),
		"this node has the datacenter %q, but its Consul agent has %q, so queries that name the latter fail", f.own.Datacenter, theirs.Config.Datacenter)
	ours, domain := strings.Trim(f.own.DNSDomain, "."), strings.Trim(theirs.DebugConfig.DNSDomain, ".")
	report("dns-domain", ours != "" && domain != "" && !strings.EqualFold(ours, domain),
		"this node has the DNS domain %q, but its Consul agent has %q, so queries for the latter fail", ours, domain)
	onlyPassing := theirs.DebugConfig.DNSOnlyPassing
	report("dns-only-passing", ours != "" && onlyPassing != nil && *onlyPassing != f.own.DNSOnlyPassing,
		"this node and its Consul agent disagree on whether DNS omits the instances with a warning; Consul's only_passing is %t", !f.own.DNSOnlyPassing)
}

func fixFor(err error) string {
	switch {
	case errors.Is(err, consulclient.ErrDenied):
		return `pass --consul-bridge-token-file with a token that may read agent_prefix "", node_prefix "" and service_prefix "". ` +
			"If Consul's servers are down, its agent accepts only the tokens that it has cached since its start. " +
			"Also check that --consul-bridge is not the address in --consul"
	case errors.Is(err, consulclient.ErrNotConsul):
		return "remove --consul-bridge, or give it the address of the Consul agent"
	}
	return "start the Consul agent, or correct --consul-bridge. If this host has moved to meshkv, remove that setting"
}

// bridged converts s, apart from the copies and the service mesh. An instance without an address gets the given one.
func (s snapshot) bridged(address string) (instances []services.BridgedService, nodeChecks []client.CheckResult) {
	checks := make(map[string][]client.CheckResult, len(s.services))
	for _, id := range slices.Sorted(maps.Keys(s.checks)) {
		c := s.checks[id]
		result := client.CheckResult{ID: c.CheckID, Name: c.Name, Type: c.Type, Notes: c.Notes, Status: c.Status, Output: c.Output}
		if c.IsMaintenance() {
			result.Type = client.CheckTypeMaintenance
		}
		if c.ServiceID == "" {
			result.ID = services.BridgedPrefix + c.CheckID
		}
		checks[c.ServiceID] = append(checks[c.ServiceID], result)
	}
	for _, id := range slices.Sorted(maps.Keys(s.services)) {
		from := s.services[id]
		if from.Kind != "" || IsCopy(&from) {
			continue
		}
		in := services.BridgedService{Service: client.Service{
			Name: from.Service, ID: id, Tags: from.Tags, Address: from.Address, Port: from.Port, Meta: from.Meta, Weights: from.Weights,
			EnableTagOverride: from.EnableTagOverride, TaggedAddresses: from.TaggedAddresses, Ports: from.Ports,
		}}
		if from.Address == "" {
			in.Service.Address = address
		}
		in.Checks = checks[id]
		instances = append(instances, in)
	}
	return instances, checks[""]
}
