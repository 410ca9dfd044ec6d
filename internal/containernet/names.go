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
	aliasesKey = "aliases" // separated by spaces
	projectKey = "project"
)

// service returns the registration of c.
func (c Container) service() client.Service {
	s := client.Service{Name: c.Name, ID: containerIDPrefix + c.Name, Address: c.Addr.String(), Tags: []string{ContainerTag}}
	aliases := slices.Compact(slices.Sorted(slices.Values(c.Aliases)))
	s.Meta = map[string]string{aliasesKey: strings.TrimSpace(strings.Join(aliases, " ")), projectKey: c.Project}
	maps.DeleteFunc(s.Meta, func(_, value string) bool { return value == "" })
	if c.Unhealthy { // nothing updates this check, so it stays critical
		s.Checks = []client.HealthCheck{{
			ID: unhealthyPrefix + c.Name, Name: "container health", Notes: "the container's health check fails", Status: client.CheckCritical, TTL: time.Hour,
		}}
	}
	return s
}

// publishNames makes the containers that are registered at the local agent equal to the
// given ones. The registrations are persistent, so names outlive restarts of the daemon
// and of the agent.
func publishNames(ctx context.Context, catalog client.ServiceCatalog, containers []Container, log *slog.Logger) error {
	stale, err := registeredContainers(ctx, catalog)
	if err != nil {
		return err
	}
	var errs []error
	for _, c := range containers {
		s := c.service()
		old := stale[s.ID]
		delete(stale, s.ID)
		wasUnhealthy := slices.ContainsFunc(old.Checks, func(r client.CheckResult) bool { return r.ID == unhealthyPrefix+c.Name })
		if old.Service.Address == s.Address && maps.Equal(old.Service.Meta, s.Meta) && wasUnhealthy == c.Unhealthy {
			continue
		}
		// Checks that an operator has added stay until the address changes.
		keep := old.Service.Address == s.Address
		err := catalog.Register(ctx, s, &client.RegisterOptions{KeepChecks: keep})
		if err == nil && keep && wasUnhealthy && !c.Unhealthy {
			err = catalog.DeregisterCheck(ctx, unhealthyPrefix+c.Name)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("register container %s: %w", c.Name, err))
		} else {
			log.Info("registered a container", "name", c.Name, "addr", c.Addr, "healthy", !c.Unhealthy)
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
