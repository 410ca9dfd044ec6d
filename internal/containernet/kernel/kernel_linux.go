package kernel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

const (
	forwardingSysctl = "/proc/sys/net/ipv4/ip_forward"
	// unreachableMetric identifies the route that rejects packets for unassigned subnets,
	// which would otherwise leave through the default gateway.
	unreachableMetric = 7950
	// tunnelMetric identifies the routes of a policy that lead into the tunnel. They precede those
	// with unreachableMetric, and follow those of VXLAN and those that set an MTU.
	tunnelMetric = 7949
)

type linux struct {
	nl *netlink.Handle
	wg *wireguard.Device
}

// Open returns the kernel of this machine. It changes nothing and needs no privileges.
func Open() (System, error) {
	nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return linux{nl, &wireguard.Device{Name: containernet.WireGuardName}}, nil
}

func (k linux) Close() {
	k.wg.Close()
	k.nl.Close()
}

func (k linux) WireGuard() containernet.WireGuardDevice { return k.wg }

func (linux) ServeWireGuard(ctx context.Context, stdout io.Writer) error {
	return wireguard.Serve(ctx, containernet.WireGuardName, stdout)
}

func (linux) Lock(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, containernet.ErrLocked
		}
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	return func() { f.Close() }, nil
}

func (k linux) Configure(ctx context.Context, h containernet.Host, switching bool) (changes []string, err error) {
	changed := func(what string) { changes = append(changes, what) }
	err = errors.Join(k.configureTunnel(h, changed), enableForwarding(changed))
	if !switching {
		err = errors.Join(err, k.removeOtherTunnel(ctx, h, changed))
	}
	return changes, err
}

// link returns the named link, or nil if it does not exist.
func (k linux) link(name string) (netlink.Link, error) {
	link, err := k.nl.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	return link, err
}

func forwardingEnabled() (bool, error) {
	text, err := os.ReadFile(forwardingSysctl)
	return err == nil && !bytes.HasPrefix(text, []byte("0")), err
}

func enableForwarding(changed func(string)) error {
	if on, err := forwardingEnabled(); on || err != nil {
		return err
	}
	if err := os.WriteFile(forwardingSysctl, []byte("1"), 0); err != nil {
		return fmt.Errorf("enable IP forwarding: %w", err)
	}
	changed("enable IP forwarding")
	return nil
}

// Tables opens the device on each call, because it may have been created again.
func (k linux) Tables() (vxlan.Tables, error) {
	d, err := vxlan.OpenDevice(k.nl, containernet.TunnelName)
	if err != nil {
		return vxlan.Tables{}, err
	}
	return d.Tables()
}

func (k linux) Apply(c vxlan.Changes) error {
	d, err := vxlan.OpenDevice(k.nl, containernet.TunnelName)
	if err != nil {
		return err
	}
	return d.Apply(c)
}

func (k linux) RemoveTunnel() error {
	return errors.Join(k.removeLink(containernet.TunnelName), k.removeLink(containernet.WireGuardName))
}

func (k linux) removeLink(name string) error {
	link, err := k.link(name)
	if link != nil && err == nil {
		err = k.nl.LinkDel(link)
	}
	if err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}

// Remove leaves IP forwarding enabled, because other networks may have come to rely on it.
func (k linux) Remove(ctx context.Context, h containernet.Host) error {
	errs := []error{k.RemoveTunnel(), removeAdmission(ctx), removeIsolation(ctx, h), os.RemoveAll(containernet.CatalogCachePath(containernet.CNIDataDir, h))}
	if h.Runtime == containernet.CNI { // engines delete their bridges themselves
		errs = append(errs, k.removeLink(containernet.BridgeName))
	}
	return errors.Join(errs...)
}
