package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/containernet"
)

// projectLabel is set by Docker Compose and podman-compose.
const projectLabel = "com.docker.compose.project"

type networkSettings struct {
	Networks map[string]struct {
		IPAddress string
		Aliases   []string // not in the list of containers
	}
}

func (e *engine) Containers(ctx context.Context) ([]containernet.Container, error) {
	var listed []struct {
		ID              string
		Names           []string
		Labels          map[string]string
		NetworkSettings networkSettings
	}
	if err := e.call(ctx, "GET", "/containers/json", nil, &listed); err != nil {
		return nil, err
	}
	var containers []containernet.Container
	for _, l := range listed {
		addr, err := netip.ParseAddr(l.NetworkSettings.Networks[containernet.NetworkName].IPAddress)
		// Other names, such as /app/db, are links.
		i := slices.IndexFunc(l.Names, func(name string) bool { return strings.LastIndex(name, "/") <= 0 })
		if err != nil || i < 0 {
			continue
		}
		var details struct {
			ResolvConfPath  string
			Config          struct{ Hostname string }
			State           struct{ Health struct{ Status string } }
			NetworkSettings networkSettings
		}
		// If the container has just been removed, an event follows.
		if err := e.call(ctx, "GET", "/containers/"+l.ID+"/json", nil, &details); err != nil && !errors.Is(err, errNotFound) {
			return nil, err
		}
		containers = append(containers, containernet.Container{
			Name: strings.TrimPrefix(l.Names[i], "/"), Addr: addr, Project: l.Labels[projectLabel],
			Aliases:   append(details.NetworkSettings.Networks[containernet.NetworkName].Aliases, details.Config.Hostname),
			Unhealthy: details.State.Health.Status == "unhealthy", ResolvConf: details.ResolvConfPath,
		})
	}
	return containers, nil
}

// relevantActions are the events that change the network or its running containers.
var relevantActions = []string{"start", "restart", "die", "died", "cleanup", "rename", "connect", "disconnect", "destroy", "remove"}

func (e *engine) Watch(ctx context.Context, changed func()) error {
	resp, err := e.request(ctx, "GET", "/events?filters="+url.QueryEscape(`{"type":["container","network"]}`), nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	changed()
	health := map[string]string{} // of running containers, by ID; podman reports every check, and not only changes
	for events := json.NewDecoder(resp.Body); ; {
		var event struct {
			Action       string // Docker appends the health status
			HealthStatus string // only from podman
			Actor        struct{ ID string }
		}
		if err := events.Decode(&event); err != nil {
			return fmt.Errorf("follow the events of %s: %w", e.spec.Kind, err)
		}
		switch id, status := event.Actor.ID, cmp.Or(event.HealthStatus, event.Action); {
		case slices.Contains(relevantActions, event.Action):
			delete(health, id)
			changed()
		case strings.HasPrefix(event.Action, "health_status") && health[id] != status:
			health[id] = status
			changed()
		}
	}
}
