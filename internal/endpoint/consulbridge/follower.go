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
	// RequestTimeout is the timeout for the bridge's client. While Consul has no leader, an agent holds
	// requests for 7 s.
	RequestTimeout = 15 * time.Second
	// pollInterval is how often the bridge reads the agent, whose lists have no blocking queries.
	pollInterval = time.Second
	// verifyInterval is how often the follower checks its permissions if nothing disappears.
	verifyInterval = 30 * time.Second
	// staleAfter is how long results outlast the last successful read, which covers a restart of the agent.
	staleAfter = 10 * time.Second
)

// The checks by which the catalog shows what is bridged.
const (
	// NodeCheck is a passing check of each node with a bridge. Its notes have the name of the Consul node.
	NodeCheck = services.BridgedPrefix + "agent"
	// instanceCheck and an instance's ID name a check that is critical while the agent is unreadable.
	instanceCheck = "_consul_bridge:"
)

// IsBridged reports whether an instance comes from a Consul agent.
func IsBridged(in *client.ServiceInstance) bool {
	return slices.ContainsFunc(in.Checks, func(c client.CheckResult) bool { return strings.HasPrefix(c.ID, instanceCheck) })
}

// A Node is the part of a *node.Node that the bridge uses.
type Node interface {
	Services() client.ServiceCatalog
	ServiceBridge() services.Bridge
}

// A Follower publishes the services of a Consul agent as a node's. It is not safe for concurrent use.
type Follower struct {
	poller
	catalog client.ServiceCatalog
	bridge  services.Bridge

	agent              consulclient.Agent
	address            string // of the Consul node, or empty if the meshkv node has the same
	previous, current  snapshot
	readAt, verifiedAt time.Time // verifiedAt is zero after a failure
}

// NewFollower returns a follower that has not read the agent yet.
func NewFollower(n Node, consul *consulclient.Client) *Follower {
	return &Follower{poller: poller{consul: consul}, catalog: n.Services(), bridge: n.ServiceBridge()}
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
	if err != nil {
		f.verifiedAt = time.Time{}
	}
	if ctx.Err() != nil || err != nil && time.Since(f.readAt) < staleAfter {
		return
	}
	instances, nodeChecks := f.current.bridged(f.address)
	if err != nil {
		cause := fmt.Sprintf("this node cannot read the Consul agent at %s: %s", f.consul.Addr(), display.OneLine(err.Error()))
		f.bridge.Report("read", cause, fixFor(err))
		markUnknown(instances, cause)
		nodeChecks = nil // they stay, so that a drained host stays drained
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
	if f.agent, f.address, f.verifiedAt = agent, agent.Member.Addr, time.Now(); f.address == local.Nodes[0].Address {
		f.address = ""
	}
	return nil
}

func fixFor(err error) string {
	switch {
	case errors.Is(err, consulclient.ErrDenied):
		return `pass --consul-bridge-token-file with a token that may read agent_prefix "", node_prefix "" and service_prefix "". ` +
			"If Consul's servers are down, its agent accepts only the tokens that it has cached since its start"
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
		in.Checks = append(checks[id], client.CheckResult{ID: instanceCheck + id, Name: "Consul bridge", Status: client.CheckPassing})
		instances = append(instances, in)
	}
	return instances, checks[""]
}

// markUnknown makes all checks critical, with the given output.
func markUnknown(instances []services.BridgedService, output string) {
	for _, in := range instances {
		for i := range in.Checks {
			in.Checks[i].Status, in.Checks[i].Output = client.CheckCritical, output
		}
	}
}
