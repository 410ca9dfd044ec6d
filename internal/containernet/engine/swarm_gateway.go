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
		needed := l.needsGateway(networks, h.Segments())
		if slices.Contains(stoppedStates, l.State) && (needed || l.onSwarm()) { // a worker lists only the overlays that are in use
			continue
		}
		if failed := e.repairGateway(ctx, l, needed); failed != nil && !errors.Is(failed, errNotFound) { // unless it has just been removed
			err = errors.Join(err, fmt.Errorf("change the connection of %s to %s: %w", l.name(), gatewayNetwork, failed))
		}
	}
	return err
}

// needsGateway reports whether the container is on an internal segment, and only overlays entitle it to reach the outside.
func (l listedContainer) needsGateway(networks []network, segments []containernet.Segment) bool {
	var onInternal, onOverlay bool
	for _, n := range networks {
		if _, joined := l.NetworkSettings.Networks[n.Name]; !joined || n.Internal || n.Name == gatewayNetwork {
			continue
		}
		switch {
		case n.Driver == "overlay":
			onOverlay = true
		case n.Labels[ownerLabel] != "" && slices.ContainsFunc(segments, func(s containernet.Segment) bool { return s.Internal && s.Name == n.Name }):
			onInternal = true
		default:
			return false
		}
	}
	return onInternal && onOverlay
}

func (l listedContainer) onSwarm() bool {
	for _, endpoint := range l.NetworkSettings.Networks {
		if len(endpoint.NetworkID) == swarmIDLength {
			return true
		}
	}
	return false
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
