package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/containernet"
)

// A container on a Swarm overlay reaches the outside through gatewayNetwork. Docker connects it there only while it
// has no bridge network, and cannot know that one of meshkv's internal networks does not lead outside.
const (
	gatewayNetwork = "docker_gwbridge"
	// gatewayOption is a driver option that marks the connections that meshkv has made to gatewayNetwork.
	gatewayOption = "io.meshkv.gateway"
)

func (e *engine) RepairGateways(ctx context.Context, h containernet.Host) error {
	if e.spec.Kind != containernet.Docker {
		return nil
	}
	var networks []network
	err := e.call(ctx, "GET", "/networks", nil, &networks)
	if err != nil || !slices.ContainsFunc(networks, func(n network) bool { return n.Name == gatewayNetwork }) {
		return err
	}
	listed, err := e.list(ctx)
	for _, l := range listed {
		needed, known := l.needsGateway(networks, h.Segments())
		if !known || needed && l.State != "running" {
			continue
		}
		if failed := e.repairGateway(ctx, l, needed); failed != nil && !errors.Is(failed, errNotFound) { // unless it has just been removed
			err = errors.Join(err, fmt.Errorf("change the connection of %s to %s: %w", l.name(), gatewayNetwork, failed))
		}
	}
	return err
}

// needsGateway reports whether the container is on an internal segment, and all its networks that lead outside are
// overlays. That is unknown if one of its networks is not listed, as an overlay that is not in use on a worker.
func (l listedContainer) needsGateway(networks []network, segments []containernet.Segment) (needed, known bool) {
	var onInternal, onOverlay, onOther bool
	for name := range l.NetworkSettings.Networks {
		i := slices.IndexFunc(networks, func(n network) bool { return n.Name == name || n.ID == name })
		if i < 0 {
			return false, false
		}
		switch n := networks[i]; {
		case n.Internal || n.Name == gatewayNetwork:
		case n.Driver == "overlay":
			onOverlay = true
		case n.Labels[ownerLabel] != "" && slices.ContainsFunc(segments, func(s containernet.Segment) bool { return s.Internal && s.Name == n.Name }):
			onInternal = true
		default:
			onOther = true
		}
	}
	return onInternal && onOverlay && !onOther, true
}

func (e *engine) repairGateway(ctx context.Context, l listedContainer, needed bool) error {
	const path = "/networks/" + gatewayNetwork
	if _, connected := l.NetworkSettings.Networks[gatewayNetwork]; connected == needed { // Docker does not list its own connection
		return nil
	}
	if needed {
		endpoint := map[string]any{"DriverOpts": map[string]string{gatewayOption: "true"}}
		return e.call(ctx, "POST", path+"/connect", map[string]any{"Container": l.ID, "EndpointConfig": endpoint}, nil)
	}
	var details struct{ NetworkSettings networkSettings }
	err := e.call(ctx, "GET", "/containers/"+l.ID+"/json", nil, &details)
	if err != nil || details.NetworkSettings.Networks[gatewayNetwork].DriverOpts[gatewayOption] == "" {
		return err
	}
	return e.call(ctx, "POST", path+"/disconnect", map[string]any{"Container": l.ID}, nil)
}

// RepairGateways does nothing, because CNI has no Swarm.
func (c *cni) RepairGateways(context.Context, containernet.Host) error { return nil }
