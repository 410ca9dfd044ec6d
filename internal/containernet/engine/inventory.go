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
	for _, n := range networks {
		if n.Scope == "swarm" {
			v.SwarmNetworks = append(v.SwarmNetworks, n.Name)
		}
		for _, config := range n.IPAM.Config {
			switch subnet, _ := netip.ParsePrefix(config.Subnet); {
			case !subnet.Addr().Is4():
			case n.Labels[ownerLabel] != "":
				v.Own = append(v.Own, containernet.OwnNetwork{ID: n.ID, Name: n.Name, Subnet: subnet})
			default:
				v.Subnets = append(v.Subnets, containernet.Use{Prefix: subnet, What: fmt.Sprintf("the %s network %.64s (%v)", e.spec.Kind, n.Name, subnet)})
			}
		}
	}
	listed, err := e.list(ctx)
	for _, l := range listed {
		if !slices.Contains(stoppedStates, l.State) || l.State == "dead" || l.State == "removing" { // those never start again
			continue
		}
		for name, endpoint := range l.NetworkSettings.Networks {
			c := containernet.StoppedContainer{ID: l.ID, Name: l.name(), Network: name}
			c.FixedAddr, _ = netip.ParseAddr(endpoint.IPAMConfig.IPv4Address) // most containers have none
			if id := endpoint.NetworkID; e.spec.Kind == containernet.Docker && id != name {
				c.NetworkID, c.OnSwarm = id, len(id) == swarmIDLength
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
				Aliases, Links, DriverOpts, MacAddress, GwPriority json.RawMessage `json:",omitempty"`

				IPAMConfig map[string]any `json:",omitempty"`
			}
		}
	}
	err := e.call(ctx, "GET", "/containers/"+c.ID+"/json", nil, &details)
	if settings, connected := details.NetworkSettings.Networks[c.Network]; connected && err == nil {
		if c.FixedAddr.IsValid() && settings.IPAMConfig != nil {
			settings.IPAMConfig["IPv4Address"] = c.FixedAddr
		}
		err = e.call(ctx, "POST", "/networks/"+c.Network+"/connect", map[string]any{"Container": c.ID, "EndpointConfig": settings}, nil)
	}
	if errors.Is(err, errNotFound) { // the container has just been removed
		return nil
	}
	return err
}
