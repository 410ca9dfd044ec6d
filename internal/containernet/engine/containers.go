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
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
)

// The labels of Docker Compose. podman-compose sets the first too.
const (
	projectLabel   = "com.docker.compose.project"
	dependsOnLabel = "com.docker.compose.depends_on" // SERVICE:CONDITION:RESTART, separated by commas
)

// networkOf returns the value of Container.Network for a segment.
func networkOf(s containernet.Segment) string {
	if s.Shared() {
		return ""
	}
	return s.Name
}

type networkSettings struct {
	// Ports holds the bindings by PORT/PROTOCOL. In the list of containers, podman 4 has only the first port of a range.
	Ports map[string][]struct{}

	Networks map[string]struct {
		NetworkID  string
		IPAddress  string
		IPAMConfig struct{ IPv4Address string }
		Aliases    []string          // not in the list of containers
		DriverOpts map[string]string // likewise
	}
}

// stoppedStates are those of containers without a process. Unless it is asked for all containers,
// podman also omits the paused ones.
var stoppedStates = []string{"created", "configured", "initialized", "exited", "stopped", "dead", "removing"}

type listedContainer struct {
	ID              string
	Names           []string
	State           string
	Labels          map[string]string
	NetworkSettings networkSettings
}

// name returns the container's own name, or "". Its other names, such as /app/db, are links.
func (l listedContainer) name() string {
	i := slices.IndexFunc(l.Names, func(name string) bool { return strings.LastIndex(name, "/") <= 0 })
	if i < 0 {
		return ""
	}
	return strings.TrimPrefix(l.Names[i], "/")
}

func (s networkSettings) published() (ports []containernet.Port) {
	for key, bindings := range s.Ports {
		var p containernet.Port
		if _, err := fmt.Sscanf(key, "%d/%s", &p.Number, &p.Protocol); err == nil && len(bindings) > 0 {
			ports = append(ports, p)
		}
	}
	return ports
}

func (e *engine) list(ctx context.Context) (listed []listedContainer, err error) {
	err = e.call(ctx, "GET", "/containers/json?all=true", nil, &listed)
	return listed, err
}

func (e *engine) Containers(ctx context.Context, h containernet.Host) ([]containernet.Container, error) {
	listed, err := e.list(ctx)
	if err != nil {
		return nil, err
	}
	var containers []containernet.Container
	segments := h.Segments()
	for _, l := range listed {
		addrOn := func(s containernet.Segment) netip.Addr {
			addr, _ := netip.ParseAddr(l.NetworkSettings.Networks[s.Name].IPAddress)
			return addr
		}
		// A network of the engine's own may have the name of a segment, but not its subnet.
		joined := slices.DeleteFunc(slices.Clone(segments), func(s containernet.Segment) bool { return !s.Subnet.Contains(addrOn(s)) })
		if len(joined) == 0 || l.name() == "" || slices.Contains(stoppedStates, l.State) {
			continue
		}
		var details struct {
			Created        string
			ResolvConfPath string
			Config         struct{ Hostname string }
			State          struct {
				Paused bool
				Health struct{ Status string }
			}
			NetworkSettings networkSettings
		}
		// If the container has just been removed, an event follows.
		if err := e.call(ctx, "GET", "/containers/"+l.ID+"/json", nil, &details); err != nil && !errors.Is(err, errNotFound) {
			return nil, err
		}
		created, _ := time.Parse(time.RFC3339Nano, details.Created) // zero if the container is gone
		var dependsOn []string
		for dependency := range strings.FieldsFuncSeq(l.Labels[dependsOnLabel], func(r rune) bool { return r == ',' }) {
			service, _, _ := strings.Cut(dependency, ":")
			dependsOn = append(dependsOn, service)
		}
		for _, s := range joined {
			containers = append(containers, containernet.Container{
				ID: l.ID, Created: created, Name: l.name(), Network: networkOf(s), Addr: addrOn(s), Project: l.Labels[projectLabel], DependsOn: dependsOn,
				Aliases:   append(details.NetworkSettings.Networks[s.Name].Aliases, details.Config.Hostname),
				Unhealthy: details.State.Paused || details.State.Health.Status == "unhealthy", ResolvConf: details.ResolvConfPath,
				Starting: l.Labels[containernet.WaitHealthyLabel] == "true" && details.State.Health.Status == "starting", Ports: details.NetworkSettings.published(),
			})
		}
	}
	return containers, nil
}

// relevantActions are the events that change the networks or their containers.
var relevantActions = []string{"create", "start", "restart", "die", "died", "cleanup", "rename", "pause", "unpause", "connect", "disconnect", "destroy", "remove"}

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
