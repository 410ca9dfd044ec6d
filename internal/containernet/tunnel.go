package containernet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// The kinds of tunnel.
const (
	VXLAN     = "vxlan"
	WireGuard = "wireguard"
)

const (
	// DefaultWireGuardPort differs from WireGuard's customary port, which a host may use for a VPN.
	DefaultWireGuardPort = 7952

	// tunnelKey holds the Tunnel in SubnetsKeyspace. It is separate from networkKey, which
	// version 0.3 rewrites. A copy in HostsKeyspace only makes the hosts read the original.
	tunnelKey = "network/tunnel"

	// maxNamedHosts bounds the names in an error.
	maxNamedHosts = 20
)

// A Tunnel is the way in which hosts carry their containers' packets. Unlike the [Network],
// it can change while containers run. The zero value means that none was ever chosen: existing
// hosts then keep their tunnel, and new hosts use VXLAN unless another host uses WireGuard.
type Tunnel struct {
	Kind string `json:"kind"`           // VXLAN or WireGuard
	Port int    `json:"port,omitempty"` // UDP port of WireGuard
}

// Validate returns an error that matches client.ErrBadRequest if t is unusable.
func (t Tunnel) Validate() error {
	switch {
	case t.Kind != "" && t.Kind != VXLAN && t.Kind != WireGuard:
		return fmt.Errorf("%w: unknown tunnel %.32q; use %s or %s", client.ErrBadRequest, t.Kind, WireGuard, VXLAN)
	case t.Port != 0 && t.Kind != WireGuard:
		return fmt.Errorf("%w: a WireGuard port requires the tunnel %s", client.ErrBadRequest, WireGuard)
	case t.Port < 0 || t.Port > 65535:
		return fmt.Errorf("%w: the port must be between 1 and 65535, not %d", client.ErrBadRequest, t.Port)
	}
	return nil
}

func readTunnel(ctx context.Context, strong client.Strong) (t Tunnel, err error) {
	e, err := strong.Get(ctx, tunnelKey, nil)
	if errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) {
		return t, nil
	} else if err != nil {
		return t, fmt.Errorf("read the network: %w", err)
	}
	if json.Unmarshal(e.Value, &t) != nil || t.Validate() != nil || t.Kind == WireGuard && t.Port == 0 {
		return t, fmt.Errorf("%s/%s does not describe a tunnel that this version supports; upgrade meshkv, or move the key elsewhere", SubnetsKeyspace, tunnelKey)
	}
	return t, nil
}

// setTunnel selects the tunnel t, unless t is zero, and returns the tunnel that is now in effect.
func setTunnel(ctx context.Context, c client.Cluster, strong client.Strong, t Tunnel, hosts []Host) (Tunnel, error) {
	old, err := readTunnel(ctx, strong)
	if err != nil || t.Kind == "" {
		return old, err
	}
	if t.Kind == WireGuard {
		t.Port = cmp.Or(t.Port, old.Port, DefaultWireGuardPort)
		if err := requireWireGuard(hosts); err != nil {
			return old, err
		}
	}
	value, err := json.Marshal(t)
	if err != nil {
		return old, err
	}
	if _, err := strong.Put(ctx, tunnelKey, value, nil); err != nil {
		return old, err
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Put(ctx, tunnelKey, value, nil)
	}
	return t, err
}

// requireWireGuard fails if a host would be cut off by a switch to WireGuard.
func requireWireGuard(hosts []Host) error {
	var names []string
	for _, h := range hosts {
		if h.Level < protocol.WireGuard {
			names = append(names, h.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("%w: these hosts cannot use WireGuard: %s; upgrade them to version 0.4, and restart both the agent and 'meshkv net run', "+
		"which must use the agent's Unix socket. Remove hosts that are gone with 'meshkv force-leave NAME'", client.ErrConflict, joinSome(names, ", "))
}
