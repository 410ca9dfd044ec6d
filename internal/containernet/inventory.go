package containernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// An Inventory is what a runtime has besides the running containers of meshkv's networks.
type Inventory struct {
	Own     []OwnNetwork
	Subnets []Use // of its other networks
	// SwarmNetworks are the names of Docker Swarm's networks. A worker knows only those of its running containers.
	SwarmNetworks []string
	Stopped       []StoppedContainer

	err error // why the daemon could not take it
}

// takeInventory also remembers the IDs of the networks. Only syncNetworks may call it.
func (d *daemon) takeInventory(ctx context.Context) Inventory {
	if d.Runtime.Spec().Kind != Docker { // only Docker has Swarm, and strands containers
		return Inventory{}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	v, err := d.Runtime.Inventory(ctx)
	v.err = err
	if err == nil {
		d.rememberNetworks(v)
	}
	return v
}

// A StoppedContainer is a container without a process, on one of its networks.
type StoppedContainer struct {
	ID, Name, Network string
	// OnSwarm means that the network belonged to Swarm when the container last ran.
	OnSwarm bool
	// NetworkID is the network that the container needs in order to start. It is empty if the engine looks up the name.
	NetworkID string
	FixedAddr netip.Addr // from --ip, if any
}

// A SwarmRole is the role of an engine in Docker Swarm. It is empty outside a Swarm.
type SwarmRole string

// The roles in a Swarm.
const (
	SwarmWorker  SwarmRole = "worker"
	SwarmManager SwarmRole = "manager"
)

var errSwarmName = errors.New("the name belongs to a network of Docker Swarm")

// checkSwarm returns errSwarmName if the inventory shows that Swarm has the network.
func (v Inventory) checkSwarm(network string, role SwarmRole) error {
	if slices.Contains(v.SwarmNetworks, network) {
		return fmt.Errorf("%w; use another name, or first run 'docker network rm %s' on a manager", errSwarmName, network)
	}
	for _, c := range v.Stopped {
		if role == SwarmWorker && c.OnSwarm && c.Network == network {
			return fmt.Errorf("%w, which the stopped container %s uses; use another name, or first remove that container", errSwarmName, c.Name)
		}
	}
	return nil
}

// stoppedOn returns the names of the first few stopped containers of one of meshkv's networks.
func (v Inventory) stoppedOn(network string) (names []string) {
	for _, c := range v.Stopped {
		if c.Network == network && !c.OnSwarm && len(names) < maxNamedHosts {
			names = append(names, c.Name)
		}
	}
	return names
}

// SwarmInfo is what a host last knew of Docker Swarm. It outlasts the daemon and the engine.
type SwarmInfo struct {
	Role     SwarmRole `json:"role,omitempty"`     // when Networks last changed
	Networks []string  `json:"networks,omitempty"` // sorted, and never modified
}

// noteSwarm stores and announces the names of Swarm's networks that a named network could have.
func (d *daemon) noteSwarm(ctx context.Context, v Inventory) error {
	names := slices.DeleteFunc(slices.Sorted(slices.Values(v.SwarmNetworks)), func(name string) bool { return CheckName(name) != nil })
	if v.err != nil || slices.Equal(names, d.self().Swarm.Networks) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	role, err := d.Runtime.SwarmRole(ctx)
	if err != nil {
		return err
	}
	return d.changeState(func(h *Host) error { h.Swarm = SwarmInfo{role, names}; return nil })
}

// swarmClaim returns an error if the record of a peer shows that Swarm has the network.
// A record without a binding does not count, because it may be older than the definition.
func swarmClaim(peers []Host, network string) error {
	for _, h := range peers {
		if _, bound := h.Named.find(network); bound && slices.Contains(h.Swarm.Networks, network) {
			return fmt.Errorf("%w, as %s reports; run 'meshkv net rm %s', and use another name", errSwarmName, h.Name, network)
		}
	}
	return nil
}

// swarmClaimsDiffer reports whether two lists of hosts disagree on which of the bound names Swarm has.
func swarmClaimsDiffer(before, after []Host, bindings []Binding) bool {
	return slices.ContainsFunc(bindings, func(b Binding) bool {
		return (swarmClaim(before, b.Name) == nil) != (swarmClaim(after, b.Name) == nil)
	})
}

// yieldToSwarm returns an error if this host must leave the name of s to Swarm. A network of
// meshkv's would keep Swarm's containers from starting here, so it is removed unless it has containers.
func (d *daemon) yieldToSwarm(ctx context.Context, self Host, s Segment, exists bool, inventory Inventory) error {
	if !exists && inventory.err != nil {
		return inventory.err
	}
	claim := swarmClaim(peersOf(self, self.admitted), s.Name)
	if claim == nil && (exists || inventory.checkSwarm(s.Name, SwarmWorker) == nil) {
		return nil
	}
	role, err := d.Runtime.SwarmRole(ctx)
	if err != nil || role != SwarmWorker { // a manager sees all of Swarm's networks itself
		return err
	}
	if claim == nil {
		return inventory.checkSwarm(s.Name, role)
	}
	if exists {
		if len(inventory.stoppedOn(s.Name)) > 0 || inventory.err != nil {
			return nil
		}
		if removed, err := d.removeIfUnused(ctx, self, s); !removed {
			return err
		}
	}
	return claim
}

// checkFixedAddrs returns an error if a stopped container may have a fixed address in s.
func (v Inventory) checkFixedAddrs(s Segment) error {
	for _, c := range v.Stopped {
		if c.Network == s.Name && s.Subnet.Contains(c.FixedAddr) {
			return fmt.Errorf("it stays in %v on this host, because the stopped container %s has the fixed address %v", s.Subnet, c.Name, c.FixedAddr)
		}
	}
	return v.err
}
