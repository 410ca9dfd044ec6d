// Package engine connects the container network to a container runtime: Docker and
// podman through their sockets, and users of CNI through a configuration file. No
// runtime needs a plugin from meshkv, so containers start while meshkv is down.
package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet"
)

const (
	// ownerLabel marks the network that this package created.
	ownerLabel = "io.meshkv.network"
	// maxResponse bounds a response of the engine.
	maxResponse = 64 << 20
	dockerMTU   = "com.docker.network.driver.mtu"
)

// DefaultPath returns the usual socket or configuration directory of a kind of runtime,
// or "" if the kind is unknown.
func DefaultPath(kind string) string {
	return map[string]string{containernet.Docker: "/run/docker.sock", containernet.Podman: "/run/podman/podman.sock", containernet.CNI: "/etc/cni/net.d"}[kind]
}

// Detect returns the first of Docker and podman whose socket exists, or "".
func Detect() string {
	for _, kind := range []string{containernet.Docker, containernet.Podman} {
		if _, err := os.Stat(DefaultPath(kind)); err == nil {
			return kind
		}
	}
	return ""
}

// Open returns the runtime that spec describes. It does not connect yet.
func Open(spec containernet.RuntimeSpec) containernet.Runtime {
	if spec.Kind == containernet.CNI {
		return &cni{spec: spec, dataDir: cniDataDir}
	}
	return &engine{spec: spec, http: &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", spec.Path)
		},
	}}}
}

// An engine is Docker or podman. Both serve the Docker Engine API; only creating a
// network needs podman's own API.
type engine struct {
	spec containernet.RuntimeSpec
	http *http.Client
}

func (e *engine) Spec() containernet.RuntimeSpec { return e.spec }

// errNotFound is the status 404 from the engine.
var errNotFound = errors.New("not found")

// request returns the body of a successful response.
func (e *engine) request(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	var content []byte
	if body != nil {
		var err error
		if content, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := e.http.Do(req)
	if dial := new(net.OpError); errors.As(err, &dial) && dial.Op == "dial" {
		unit := map[string]string{containernet.Docker: "docker", containernet.Podman: "podman.socket"}[e.spec.Kind]
		return nil, fmt.Errorf("connect to %s at %s: %w; start it with 'systemctl start %s'", e.spec.Kind, e.spec.Path, dial.Err, unit)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", e.spec.Kind, err)
	}
	if resp.StatusCode < 300 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	var failure struct{ Message string }
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&failure) // without a message, the status is reported
	if resp.StatusCode == http.StatusNotFound {
		return nil, fmt.Errorf("%s: %w: %s", e.spec.Kind, errNotFound, failure.Message)
	}
	return nil, fmt.Errorf("%s: %s", e.spec.Kind, cmp.Or(failure.Message, resp.Status))
}

// call sends a request, and decodes the response into result unless that is nil.
func (e *engine) call(ctx context.Context, method, path string, body, result any) error {
	r, err := e.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer r.Close()
	if result == nil {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(r, maxResponse)).Decode(result); err != nil {
		return fmt.Errorf("read the response of %s: %w", e.spec.Kind, err)
	}
	return nil
}

type network struct {
	Name            string
	IPAM            struct{ Config []struct{ Subnet string } }
	Labels, Options map[string]string
}

// network returns the engine's network, or nil.
func (e *engine) network(ctx context.Context) (*network, error) {
	var n network
	err := e.call(ctx, "GET", "/networks/"+containernet.NetworkName, nil, &n)
	if errors.Is(err, errNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &n, nil
}

func (e *engine) Inspect(ctx context.Context, h containernet.Host) (exists bool, err error) {
	n, err := e.network(ctx)
	if n == nil {
		return false, err
	}
	mismatch := func(what string) error {
		return fmt.Errorf("the %s network %s %s; stop its containers and run '%[1]s network rm %[2]s', and 'meshkv net run' creates it again", e.spec.Kind, n.Name, what)
	}
	switch mtu := cmp.Or(n.Options[dockerMTU], n.Options["mtu"]); {
	case n.Labels[ownerLabel] == "":
		return true, mismatch("was not created by meshkv")
	case len(n.IPAM.Config) == 0 || n.IPAM.Config[0].Subnet != h.Subnet.String():
		return true, mismatch("does not have the subnet " + h.Subnet.String())
	case mtu != strconv.Itoa(h.MTU):
		return true, mismatch(fmt.Sprintf("has MTU %s instead of %d", mtu, h.MTU))
	}
	return true, nil
}

func (e *engine) Create(ctx context.Context, h containernet.Host) error {
	type object = map[string]any
	labels, mtu := object{ownerLabel: h.Network.Range.String()}, strconv.Itoa(h.MTU)
	path, body := "/networks/create", object{
		"Name": containernet.NetworkName, "Driver": "bridge", "CheckDuplicate": true, "Labels": labels,
		"IPAM": object{"Config": []object{{"Subnet": h.Subnet, "Gateway": h.Gateway()}}},
		"Options": object{
			dockerMTU:                        mtu,
			"com.docker.network.bridge.name": containernet.BridgeName,
			// Since version 28, Docker drops packets for containers from other interfaces.
			"com.docker.network.bridge.trusted_host_interfaces": containernet.TunnelName,
			"com.docker.network.bridge.enable_ip_masquerade":    "false",
		},
	}
	if e.spec.Kind == containernet.Podman {
		path, body = "/v4.0.0/libpod/networks/create", object{
			"name": containernet.NetworkName, "driver": "bridge", "network_interface": containernet.BridgeName, "labels": labels,
			"subnets":     []object{{"subnet": h.Subnet, "gateway": h.Gateway()}},
			"options":     object{"mtu": mtu},
			"dns_enabled": false, // podman's resolver would take port 53 of the bridge
		}
	}
	if err := e.call(ctx, "POST", path, body, nil); err != nil {
		return fmt.Errorf("create network %s: %w", containernet.NetworkName, err)
	}
	return nil
}

func (e *engine) Remove(ctx context.Context) error {
	n, err := e.network(ctx)
	if n == nil || n.Labels[ownerLabel] == "" {
		return err
	}
	if err := e.call(ctx, "DELETE", "/networks/"+containernet.NetworkName, nil, nil); err != nil {
		return fmt.Errorf("%w: remove network %s: %w; remove its containers, including stopped ones, and repeat the command", client.ErrConflict, containernet.NetworkName, err)
	}
	return nil
}

func (e *engine) Containers(ctx context.Context) ([]containernet.Container, error) {
	var listed []struct {
		Names           []string
		NetworkSettings struct {
			Networks map[string]struct{ IPAddress string }
		}
	}
	if err := e.call(ctx, "GET", "/containers/json", nil, &listed); err != nil {
		return nil, err
	}
	var containers []containernet.Container
	for _, c := range listed {
		addr, err := netip.ParseAddr(c.NetworkSettings.Networks[containernet.NetworkName].IPAddress)
		// Other names, such as /app/db, are links.
		i := slices.IndexFunc(c.Names, func(name string) bool { return strings.LastIndex(name, "/") <= 0 })
		if err == nil && i >= 0 {
			containers = append(containers, containernet.Container{Name: strings.TrimPrefix(c.Names[i], "/"), Addr: addr})
		}
	}
	return containers, nil
}

// relevantActions are the events that change the network or its running containers.
var relevantActions = []string{"start", "restart", "die", "died", "cleanup", "rename", "connect", "disconnect", "destroy", "remove"}

func (e *engine) Watch(ctx context.Context, changed func()) error {
	r, err := e.request(ctx, "GET", "/events?filters="+url.QueryEscape(`{"type":["container","network"]}`), nil)
	if err != nil {
		return err
	}
	defer r.Close()
	changed()
	for events := json.NewDecoder(r); ; {
		var event struct{ Action string }
		if err := events.Decode(&event); err != nil {
			return fmt.Errorf("follow the events of %s: %w", e.spec.Kind, err)
		}
		if slices.Contains(relevantActions, event.Action) {
			changed()
		}
	}
}
