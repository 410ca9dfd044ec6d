// Package kernel configures a Linux host for the container network: the tunnel device
// over netlink, and the firewall with iptables. It also sends the probes of "meshkv net
// status". It acts on the network namespace of the process.
package kernel

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/internal/containernet"
)

// ErrUnsupported is returned by Open on other systems than Linux.
var ErrUnsupported = errors.New("the container network needs Linux")

// UserspaceCommand is the subcommand of "meshkv net" that Configure starts if the kernel has no WireGuard.
const UserspaceCommand = "wireguard"

// A System is the kernel of this machine. Its interfaces say which methods are safe for
// concurrent use; ListenDNS is too.
type System interface {
	containernet.Kernel
	containernet.Bridge
	containernet.Prober
	containernet.ContainerProber
	// Guard installs those rules of Bridge.Isolate that keep packets in. It needs neither the daemon
	// nor the runtime, and leaves IP forwarding as it is.
	Guard(ctx context.Context, h containernet.Host) (changes []string, err error)
	// ListenDNS binds UDP and TCP at addr, even if the host does not have that address
	// yet: podman and CNI create the bridge only for the first container.
	ListenDNS(ctx context.Context, addr netip.AddrPort) (*net.UDPConn, net.Listener, error)
	// OnEngineBridge is as in containernet.Resolver, and is safe for concurrent use.
	OnEngineBridge(h containernet.Host, addr netip.Addr) bool
	WireGuard() containernet.WireGuardDevice
	// ServeWireGuard implements UserspaceCommand; see wireguard.Serve.
	ServeWireGuard(ctx context.Context, stdout io.Writer) error
	Close()
}
