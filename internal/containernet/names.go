package containernet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"

	"github.com/meshkv/meshkv/client"
)

const (
	// ContainerTag is the tag of containers in the service catalog.
	ContainerTag = "container"
	// containerIDPrefix precedes a container's name in the ID of its service instance.
	containerIDPrefix = "meshkv-net:"
)

// publishNames makes the containers that are registered at the local agent equal to the
// given ones. The registrations are persistent, so names outlive restarts of the daemon
// and of the agent.
func publishNames(ctx context.Context, catalog client.ServiceCatalog, containers []Container, log *slog.Logger) error {
	local, err := catalog.Local(ctx)
	if err != nil {
		return fmt.Errorf("list the registered containers: %w", err)
	}
	stale := map[string]string{} // the address of each ID
	for _, i := range local.Instances {
		if strings.HasPrefix(i.Service.ID, containerIDPrefix) {
			stale[i.Service.ID] = i.Service.Address
		}
	}
	var errs []error
	for _, c := range containers {
		s := client.Service{Name: c.Name, ID: containerIDPrefix + c.Name, Address: c.Addr.String(), Tags: []string{ContainerTag}}
		registered := stale[s.ID] == s.Address
		if delete(stale, s.ID); registered {
			continue
		}
		if err := catalog.Register(ctx, s, nil); err != nil {
			errs = append(errs, fmt.Errorf("register container %s: %w", c.Name, err))
		} else {
			log.Info("registered a container", "name", c.Name, "addr", c.Addr)
		}
	}
	for id := range stale {
		if err := catalog.Deregister(ctx, id); err != nil && !errors.Is(err, client.ErrNotFound) {
			errs = append(errs, fmt.Errorf("deregister container %s: %w", strings.TrimPrefix(id, containerIDPrefix), err))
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
