package containernet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// ContainerTag is the tag of containers in the service catalog.
	ContainerTag = "container"
	// containerIDPrefix precedes a container's name in the ID of its service instance.
	containerIDPrefix = "meshkv-net:"
	// unhealthyPrefix precedes a container's name in the ID of the check that it has while it is unhealthy.
	unhealthyPrefix = "meshkv-net-unhealthy:"

	// The metadata of a container's instance. Aliases are not services of their own, since
	// they would join the instances of an unrelated service with the same name.
	aliasesKey     = "aliases" // separated by spaces
	projectKey     = "project"
	networkMetaKey = "network"  // absent on the shared network
	startingKey    = "starting" // present if Container.Starting is true
	// namedAliasesKey replaces aliasesKey on a named network, whose names version 0.4 would
	// otherwise resolve on the shared network.
	namedAliasesKey = "network-aliases"
)

// serviceName returns the name of c in the catalog. On a named network it has a dot, so it is
// nobody's short name.
func (c Container) serviceName() string {
	if c.Network == "" {
		return c.Name
	}
	return qualifiedName(c.Name, c.Network)
}

// containerOf is the inverse of Container.service. It reports whether s is a container.
func containerOf(s client.Service) (c Container, ok bool) {
	addr, err := netip.ParseAddr(s.Address)
	c = Container{Name: s.Name, Network: s.Meta[networkMetaKey], Addr: addr, Project: s.Meta[projectKey], Aliases: strings.Fields(s.Meta[aliasesKey])}
	if c.Network != "" {
		c.Name, c.Aliases = strings.TrimSuffix(s.Name, qualifiedName("", c.Network)), strings.Fields(s.Meta[namedAliasesKey])
	}
	return c, err == nil && strings.HasPrefix(s.ID, containerIDPrefix)
}

// service returns the registration of c.
func (c Container) service() client.Service {
	s := client.Service{Name: c.serviceName(), ID: containerIDPrefix + c.serviceName(), Address: c.Addr.String(), Tags: []string{ContainerTag}}
	key, aliases := aliasesKey, slices.Compact(slices.Sorted(slices.Values(c.Aliases)))
	if c.Network != "" {
		key = namedAliasesKey
	}
	s.Meta = map[string]string{key: strings.TrimSpace(strings.Join(aliases, " ")), projectKey: c.Project, networkMetaKey: c.Network}
	maps.DeleteFunc(s.Meta, func(_, value string) bool { return value == "" })
	if c.Starting {
		s.Meta[startingKey] = "true"
	}
	if c.Unhealthy { // nothing updates this check, so it stays critical
		s.Checks = []client.HealthCheck{{
			ID: unhealthyPrefix + s.Name, Name: "container health", Notes: "the container is paused, or its health check fails", Status: client.CheckCritical, TTL: time.Hour,
		}}
	}
	return s
}

func isStarting(i client.ServiceInstance) bool {
	return i.Service.Meta[startingKey] != "" && strings.HasPrefix(i.Service.ID, containerIDPrefix)
}

func isHealthy(i client.ServiceInstance) bool {
	return i.Status != client.CheckCritical && !isStarting(i)
}

// withoutStarting omits the starting containers, provided that an instance is healthy.
func withoutStarting(instances []client.ServiceInstance) []client.ServiceInstance {
	if !slices.ContainsFunc(instances, isStarting) || !slices.ContainsFunc(instances, isHealthy) {
		return instances
	}
	return slices.DeleteFunc(slices.Clone(instances), isStarting)
}

// publishNames makes the containers that are registered at the local agent equal to the
// given ones. The registrations are persistent, so names outlive restarts of the daemon
// and of the agent.
func publishNames(ctx context.Context, catalog client.ServiceCatalog, containers []Container, log *slog.Logger) error {
	registered, err := registeredContainers(ctx, catalog)
	if err != nil {
		return err
	}
	return replaceNames(ctx, catalog, registered, containers, log)
}

// replaceNames is publishNames for a caller that has the result of registeredContainers, which it modifies.
func replaceNames(ctx context.Context, catalog client.ServiceCatalog, stale map[string]client.ServiceInstance, containers []Container, log *slog.Logger) error {
	var errs []error
	for _, c := range containers {
		s := c.service()
		old := stale[s.ID]
		delete(stale, s.ID)
		wasUnhealthy := slices.ContainsFunc(old.Checks, func(r client.CheckResult) bool { return r.ID == unhealthyPrefix+s.Name })
		if old.Service.Address == s.Address && maps.Equal(old.Service.Meta, s.Meta) && wasUnhealthy == c.Unhealthy {
			continue
		}
		// Checks that an operator has added stay until the address changes.
		keep := old.Service.Address == s.Address
		err := catalog.Register(ctx, s, &client.RegisterOptions{KeepChecks: keep})
		if err == nil && keep && wasUnhealthy && !c.Unhealthy {
			err = catalog.DeregisterCheck(ctx, unhealthyPrefix+s.Name)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("register container %s: %w", c.Name, err))
		} else {
			log.Info("registered a container", "name", s.Name, "addr", c.Addr, "healthy", !c.Unhealthy)
		}
	}
	return errors.Join(append(errs, deregister(ctx, catalog, stale))...)
}

// registeredContainers returns the containers that are registered at the local agent, by ID.
func registeredContainers(ctx context.Context, catalog client.ServiceCatalog) (map[string]client.ServiceInstance, error) {
	local, err := catalog.Local(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the registered containers: %w", err)
	}
	registered := map[string]client.ServiceInstance{}
	for _, i := range local.Instances {
		if strings.HasPrefix(i.Service.ID, containerIDPrefix) {
			registered[i.Service.ID] = i
		}
	}
	return registered, nil
}

func deregister(ctx context.Context, catalog client.ServiceCatalog, containers map[string]client.ServiceInstance) error {
	var errs []error
	for id, i := range containers {
		if err := catalog.Deregister(ctx, id); err != nil && !errors.Is(err, client.ErrNotFound) {
			errs = append(errs, fmt.Errorf("deregister container %s: %w", i.Service.Name, err))
		}
	}
	return errors.Join(errs...)
}

// containerAddrs returns the addresses of the registered containers of all hosts.
func containerAddrs(ctx context.Context, catalog client.ServiceCatalog) (addrs []netip.Addr, err error) {
	all, err := catalog.Instances(ctx, &client.ServiceQuery{Tags: []string{ContainerTag}})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	for _, i := range all.Instances {
		if ip, err := netip.ParseAddr(i.Service.Address); err == nil {
			addrs = append(addrs, ip)
		}
	}
	return addrs, nil
}
