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
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/containernet"
)

const (
	// ownerLabel marks the network that this package created.
	ownerLabel = "io.meshkv.network"
	// maxResponse bounds a response of the engine.
	maxResponse = 64 << 20
	// identifyTimeout limits the request of Identify.
	identifyTimeout = 5 * time.Second
	// unprotectedSince is the first major version of Docker that has the gateway mode nat-unprotected.
	unprotectedSince = 28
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

// Identify corrects the kind of an engine that only poses as Docker: the package
// podman-docker links Docker's socket to podman's. It keeps the kind if the engine is down.
func Identify(ctx context.Context, spec containernet.RuntimeSpec) containernet.RuntimeSpec {
	if spec.Kind != containernet.Docker {
		return spec
	}
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	if resp, err := Open(spec).(*engine).request(ctx, "GET", "/_ping", nil); err == nil {
		defer resp.Body.Close()
		if resp.Header.Get("Libpod-Api-Version") != "" {
			spec.Kind = containernet.Podman
		}
	}
	return spec
}

// Open returns the runtime that spec describes. It does not connect yet.
func Open(spec containernet.RuntimeSpec) containernet.Runtime {
	if spec.Kind == containernet.CNI {
		return &cni{spec: spec, dataDir: containernet.CNIDataDir}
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

	names atomic.Value // holds a nameCache
}

func (e *engine) Spec() containernet.RuntimeSpec { return e.spec }

// errNotFound is the status 404 from the engine.
var errNotFound = errors.New("not found")

// request returns a successful response.
func (e *engine) request(ctx context.Context, method, path string, body any) (*http.Response, error) {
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
		return resp, nil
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
	resp, err := e.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if result == nil {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(result); err != nil {
		return fmt.Errorf("read the response of %s: %w", e.spec.Kind, err)
	}
	return nil
}

type network struct {
	ID       string
	Scope    string
	Name     string
	Driver   string
	Internal bool
	IPAM     struct{ Config []struct{ Subnet string } }
	Labels   map[string]string
}

// network returns the engine's network with that name, or nil.
func (e *engine) network(ctx context.Context, name string) (*network, error) {
	var all []network // asking for one network would also match a prefix of an ID
	err := e.call(ctx, "GET", "/networks?filters="+url.QueryEscape(fmt.Sprintf(`{"name":[%q]}`, name)), nil, &all)
	if i := slices.IndexFunc(all, func(n network) bool { return n.Name == name }); i >= 0 {
		return &all[i], err
	}
	return nil, err
}

// Inspect accepts any MTU. Containers with a larger one than the tunnel rely on path MTU
// discovery, whereas a new network would leave stopped containers unable to start.
func (e *engine) Inspect(ctx context.Context, _ containernet.Host, s containernet.Segment) (exists bool, err error) {
	n, err := e.network(ctx, s.Name)
	if n == nil {
		return false, err
	}
	mismatch := func(what string) error {
		return fmt.Errorf("the %s network %s %s; remove its containers, including stopped ones, and run '%[1]s network rm %[2]s', and 'meshkv net run' creates it again", e.spec.Kind, n.Name, what)
	}
	switch {
	case n.Labels[ownerLabel] == "" && !s.Shared():
		return true, fmt.Errorf("the %s network %s was not created by meshkv; use another name, or run '%[1]s network rm %[2]s' if you no longer need it", e.spec.Kind, n.Name)
	case n.Labels[ownerLabel] == "":
		return true, mismatch("was not created by meshkv")
	case s.Subnet.IsValid() && (len(n.IPAM.Config) == 0 || n.IPAM.Config[0].Subnet != s.Subnet.String()):
		return true, mismatch("does not have the subnet " + s.Subnet.String())
	}
	return true, nil
}

func (e *engine) Create(ctx context.Context, h containernet.Host, s containernet.Segment) error {
	type object = map[string]any
	labels, mtu := object{ownerLabel: h.Network.Range.String()}, strconv.Itoa(h.MTU)
	options := object{
		"com.docker.network.driver.mtu":                  mtu,
		"com.docker.network.bridge.name":                 s.Bridge,
		"com.docker.network.bridge.enable_ip_masquerade": "false",
	}
	path, body := "/networks/create", object{
		"Name": s.Name, "Driver": "bridge", "CheckDuplicate": true, "Labels": labels, "Options": options,
		"IPAM": object{"Config": []object{{"Subnet": s.Subnet, "Gateway": s.Gateway()}}},
	}
	if e.spec.Kind == containernet.Podman {
		path, body = "/v4.0.0/libpod/networks/create", object{
			"name": s.Name, "driver": "bridge", "network_interface": s.Bridge, "labels": labels,
			"subnets":     []object{{"subnet": s.Subnet, "gateway": s.Gateway()}},
			"options":     object{"mtu": mtu},
			"dns_enabled": false, // podman's resolver would take port 53 of the bridge
		}
		// For a container on several networks. The daemon's own route comes too late for a
		// connection right at the start. podman ignores this field before version 4.6.
		if s.Shared() {
			body["routes"] = []object{{"destination": h.Network.Range, "gateway": s.Gateway()}}
		}
	} else if major, err := e.majorVersion(ctx); err != nil {
		return err
	} else if major >= unprotectedSince {
		// Otherwise Docker drops packets for containers from other interfaces, such as the
		// tunnel. The chains MESHKV-FORWARD protect the containers instead.
		options["com.docker.network.bridge.gateway_mode_ipv4"] = "nat-unprotected"
	}
	if err := e.call(ctx, "POST", path, body, nil); err != nil {
		return fmt.Errorf("create network %s: %w", s.Name, e.explainIDPrefix(ctx, s.Name, explainMissingChain(err)))
	}
	return nil
}

// explainIDPrefix explains why podman has refused a name such as "db", if that is the start of another network's ID.
func (e *engine) explainIDPrefix(ctx context.Context, name string, refusal error) error {
	var all []network
	if e.spec.Kind != containernet.Podman || e.call(ctx, "GET", "/networks", nil, &all) != nil {
		return refusal
	}
	for _, n := range all {
		if n.Name != name && strings.HasPrefix(n.ID, name) {
			return fmt.Errorf("%w; podman reads the name as the ID of its network %s (%.12s), so use a name that is not a hexadecimal number", refusal, n.Name, n.ID)
		}
	}
	return refusal
}

func explainMissingChain(err error) error {
	if cause := oldmessage.MissingDockerChain(err); cause != "" {
		return fmt.Errorf("the iptables chains of Docker are missing (%s), as after a flush of the firewall; run 'systemctl restart docker' on that host, which stops its containers unless live-restore is on", cause)
	}
	return err
}

// majorVersion returns 0 for a development build.
func (e *engine) majorVersion(ctx context.Context) (int, error) {
	var v struct{ Version string }
	err := e.call(ctx, "GET", "/version", nil, &v)
	text, _, _ := strings.Cut(strings.TrimPrefix(v.Version, "v"), ".")
	major, _ := strconv.Atoi(text)
	return major, err
}

func (e *engine) Remove(ctx context.Context, name string) error {
	n, err := e.network(ctx, name)
	if n == nil || n.Labels[ownerLabel] == "" {
		return err
	}
	if err := e.call(ctx, "DELETE", "/networks/"+name, nil, nil); err != nil {
		return fmt.Errorf("%w: remove network %s: %w; remove its containers, including stopped ones, and repeat the command", client.ErrConflict, name, err)
	}
	return nil
}
