package engine

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
)

// inspectTimeout keeps a container that hangs from delaying the names of the others.
const inspectTimeout = time.Second

// A nameCache holds the results of namesOf, by container ID. A host may have hundreds of stopped containers, which
// are too many to inspect after each event. A map is never modified.
type nameCache map[string]cachedNames

type cachedNames struct {
	revision  string // see listedContainer.revision
	byNetwork map[string][]string
}

// revision changes when the container is renamed, starts, stops, or joins or leaves a network.
func (l listedContainer) revision() string {
	return fmt.Sprint(l.Names, l.State, slices.Sorted(maps.Keys(l.NetworkSettings.Networks)))
}

func (e *engine) Names(ctx context.Context, segments []containernet.Segment) (containernet.NetworkNames, error) {
	listed, err := e.list(ctx)
	if err != nil {
		return nil, err
	}
	previous, _ := e.names.Load().(nameCache)
	all, cache := containernet.NetworkNames{}, nameCache{}
	for _, l := range listed {
		joined := slices.DeleteFunc(slices.Clone(segments), func(s containernet.Segment) bool { _, ok := l.NetworkSettings.Networks[s.Name]; return !ok })
		if len(joined) == 0 {
			continue
		}
		cache[l.ID] = previous[l.ID]
		if cache[l.ID].revision != l.revision() {
			if names, err := e.namesOf(ctx, l); err == nil { // a damaged container keeps the names that are known
				cache[l.ID] = cachedNames{l.revision(), names}
			}
		}
		for _, s := range joined {
			if !s.Shared() { // there, a container's own name is that of a service, which belongs to no project
				all.Add(networkOf(s), l.Labels[projectLabel], l.name())
			}
			all.Add(networkOf(s), l.Labels[projectLabel], cache[l.ID].byNetwork[s.Name]...)
		}
	}
	e.names.Store(cache)
	return all, ctx.Err()
}

// namesOf returns the aliases and the host name of one container on each of its networks.
func (e *engine) namesOf(ctx context.Context, l listedContainer) (map[string][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	var details struct {
		Config          struct{ Hostname string }
		NetworkSettings networkSettings
	}
	if err := e.call(ctx, "GET", "/containers/"+l.ID+"/json", nil, &details); err != nil {
		return nil, err
	}
	names := map[string][]string{}
	for network, endpoint := range details.NetworkSettings.Networks {
		names[network] = append(endpoint.Aliases, details.Config.Hostname)
	}
	return names, nil
}

func (e *engine) InternalSubnets(ctx context.Context) (subnets []netip.Prefix, err error) {
	var networks []network
	err = e.call(ctx, "GET", "/networks", nil, &networks)
	for _, n := range networks {
		for _, config := range n.IPAM.Config {
			if subnet, err := netip.ParsePrefix(config.Subnet); err == nil && n.Internal {
				subnets = append(subnets, subnet.Masked())
			}
		}
	}
	return subnets, err
}

// Names is empty, because CNI has neither names nor stopped containers.
func (c *cni) Names(context.Context, []containernet.Segment) (containernet.NetworkNames, error) {
	return nil, nil
}

// InternalSubnets is empty, because CNI has no such networks.
func (c *cni) InternalSubnets(context.Context) ([]netip.Prefix, error) { return nil, nil }
