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

// A nameCache holds the results of namesOf. A host may have hundreds of stopped containers, which are too many to
// inspect after each event. The keys are those of listedContainer.revision. A map is never modified.
type nameCache map[string]containernet.NetworkNames

// revision changes when the container is renamed, starts, stops, or joins or leaves a network.
func (l listedContainer) revision() string {
	return fmt.Sprint(l.ID, l.Names, l.State, slices.Sorted(maps.Keys(l.NetworkSettings.Networks)))
}

func (e *engine) Names(ctx context.Context, networks []string) (containernet.NetworkNames, error) {
	listed, err := e.list(ctx)
	if err != nil {
		return nil, err
	}
	previous, _ := e.names.Load().(nameCache)
	all, cache := containernet.NetworkNames{}, nameCache{}
	for _, l := range listed {
		if !slices.ContainsFunc(networks, func(n string) bool { _, joined := l.NetworkSettings.Networks[n]; return joined }) {
			continue
		}
		if names, ok := previous[l.revision()]; ok {
			cache[l.revision()] = names
		} else if names, err := e.namesOf(ctx, l); err == nil { // a damaged container keeps only its name
			cache[l.revision()] = names
		}
		for _, network := range networks {
			if _, joined := l.NetworkSettings.Networks[network]; joined {
				all[network] = append(append(all[network], l.name()), cache[l.revision()][network]...)
			}
		}
	}
	e.names.Store(cache)
	return all, ctx.Err()
}

// namesOf returns the aliases and the host name of one container on each of its networks.
func (e *engine) namesOf(ctx context.Context, l listedContainer) (containernet.NetworkNames, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	var details struct {
		Config          struct{ Hostname string }
		NetworkSettings networkSettings
	}
	if err := e.call(ctx, "GET", "/containers/"+l.ID+"/json", nil, &details); err != nil {
		return nil, err
	}
	names := containernet.NetworkNames{}
	for network, endpoint := range details.NetworkSettings.Networks {
		names[network] = append(endpoint.Aliases, details.Config.Hostname)
	}
	return names, nil
}

func (e *engine) InternalSubnets(ctx context.Context) (subnets []netip.Prefix, err error) {
	var networks []struct {
		network
		Internal bool
	}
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
func (c *cni) Names(context.Context, []string) (containernet.NetworkNames, error) { return nil, nil }

// InternalSubnets is empty, because CNI has no such networks.
func (c *cni) InternalSubnets(context.Context) ([]netip.Prefix, error) { return nil, nil }
