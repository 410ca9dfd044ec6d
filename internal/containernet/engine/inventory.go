package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/internal/containernet"
)

// swarmIDLength is the length of the ID of a network of Swarm. That of a local network is 64.
const swarmIDLength = 25

func (e *engine) Inventory(ctx context.Context) (v containernet.Inventory, err error) {
	var networks []network
	if err := e.call(ctx, "GET", "/networks", nil, &networks); err != nil {
		return v, err
	}
	own := map[string]string{} // IDs by name
	for _, n := range networks {
		if n.Labels[ownerLabel] != "" {
			own[n.Name] = n.ID
			continue
		} else if n.Scope == "swarm" {
			v.SwarmNetworks = append(v.SwarmNetworks, n.Name)
		}
		for _, config := range n.IPAM.Config {
			if subnet, err := netip.ParsePrefix(config.Subnet); err == nil {
				v.Subnets = append(v.Subnets, containernet.Use{Prefix: subnet, What: fmt.Sprintf("the %s network %.64s (%v)", e.spec.Kind, n.Name, subnet)})
			}
		}
	}
	listed, err := e.list(ctx)
	for _, l := range listed {
		if !slices.Contains(stoppedStates, l.State) {
			continue
		}
		for name, endpoint := range l.NetworkSettings.Networks {
			c := containernet.StoppedContainer{ID: l.ID, Name: l.name(), Network: name}
			if id := endpoint.NetworkID; e.spec.Kind == containernet.Docker && id != "" { // otherwise the engine finds the network by its name
				c.OnSwarm = len(id) == swarmIDLength && id != name
				c.Stranded = !c.OnSwarm && own[name] != "" && id != own[name] && id != name && (l.State == "exited" || l.State == "created")
			}
			v.Stopped = append(v.Stopped, c)
		}
	}
	return v, err
}

func (e *engine) SwarmRole(ctx context.Context) (containernet.SwarmRole, error) {
	if e.spec.Kind != containernet.Docker {
		return "", nil
	}
	var info struct {
		Swarm struct {
			NodeID           string
			ControlAvailable bool
		}
	}
	if err := e.call(ctx, "GET", "/info", nil, &info); err != nil || info.Swarm.NodeID == "" {
		return "", err
	}
	if info.Swarm.ControlAvailable {
		return containernet.SwarmManager, nil
	}
	return containernet.SwarmWorker, nil
}

// Reconnect keeps the settings that the user has chosen. For a stopped container, Docker replaces the
// old connection, so an interruption cannot leave the container without the network.
func (e *engine) Reconnect(ctx context.Context, c containernet.StoppedContainer) error {
	var details struct {
		NetworkSettings struct {
			Networks map[string]struct {
				Aliases, Links, IPAMConfig, DriverOpts, MacAddress, GwPriority json.RawMessage `json:",omitempty"`
			}
		}
	}
	err := e.call(ctx, "GET", "/containers/"+c.ID+"/json", nil, &details)
	if settings, connected := details.NetworkSettings.Networks[c.Network]; connected && err == nil {
		err = e.call(ctx, "POST", "/networks/"+c.Network+"/connect", map[string]any{"Container": c.ID, "EndpointConfig": settings}, nil)
	}
	if errors.Is(err, errNotFound) { // the container or the network has just been removed
		return nil
	}
	return err
}
