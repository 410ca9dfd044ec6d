package containernet

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// An Inventory is what a runtime has besides the running containers of meshkv's networks.
type Inventory struct {
	Subnets []Use // of its other networks
	// SwarmNetworks are the names of Docker Swarm's networks. A worker knows only those of its running containers.
	SwarmNetworks []string
	Stopped       []StoppedContainer

	err error // why the daemon could not take it
}

func (d *daemon) takeInventory(ctx context.Context) Inventory {
	if d.Runtime.Spec().Kind != Docker { // only Docker has Swarm, and strands containers
		return Inventory{}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	v, err := d.Runtime.Inventory(ctx)
	v.err = err
	return v
}

// A StoppedContainer is a container without a process, on one of its networks.
type StoppedContainer struct {
	ID, Name, Network string
	// OnSwarm means that the network belonged to Swarm when the container last ran.
	OnSwarm bool
	// Stranded means that the container cannot start, because meshkv has created the network again since, with another ID.
	Stranded bool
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

// swarmWitness returns another host which reports that Swarm has the network, or "".
func swarmWitness(self Host, network string) string {
	for _, h := range peersOf(self, self.admitted) {
		if h.problemOf(swarmTask(network)) != "" {
			return h.Name
		}
	}
	return ""
}

// yieldToSwarm returns errSwarmName if this host must leave the name of s to Swarm. A network of
// meshkv's would keep Swarm's containers from starting here, so it is removed unless it has containers.
func (d *daemon) yieldToSwarm(ctx context.Context, self Host, s Segment, exists bool, inventory Inventory) error {
	if !exists && inventory.err != nil {
		return inventory.err
	}
	witness := swarmWitness(self, s.Name)
	if witness == "" && (exists || inventory.checkSwarm(s.Name, SwarmWorker) == nil) {
		return nil
	}
	role, err := d.Runtime.SwarmRole(ctx)
	if err != nil || role != SwarmWorker { // a manager sees all of Swarm's networks itself
		return err
	}
	if witness == "" {
		return inventory.checkSwarm(s.Name, role)
	}
	if exists {
		if len(inventory.stoppedOn(s.Name)) > 0 {
			return nil
		}
		if removed, err := d.removeIfUnused(ctx, self, s); !removed {
			return err
		}
	}
	return fmt.Errorf("%w, as %s reports; run 'meshkv net rm %s', and use another name", errSwarmName, witness, s.Name)
}

// reconnectStranded lets stopped containers start again after "docker network prune".
func (d *daemon) reconnectStranded(ctx context.Context, inventory Inventory) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	failed := map[StoppedContainer]bool{}
	for _, c := range inventory.Stopped {
		if !c.Stranded {
			continue
		}
		err := d.Runtime.Reconnect(ctx, c)
		failed[c] = err != nil
		if err == nil {
			d.Logger.Info("reconnected a stopped container", "name", c.Name, "network", c.Network)
		} else if !d.stranded[c] {
			d.Logger.Warn("cannot reconnect a stopped container; recreate it", "name", c.Name, "network", c.Network, "err", err)
		}
	}
	d.stranded = failed
}
