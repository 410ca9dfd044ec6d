// Package kernel configures a Linux host for the container network: the VXLAN device
// over netlink, and the firewall with iptables. It also sends the probes of "meshkv net
// status". It acts on the network namespace of the process.
package kernel

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/internal/containernet"
)

// ErrUnsupported is returned by Open on other systems than Linux.
var ErrUnsupported = errors.New("the container network needs Linux")

// A System is the kernel of this machine. Its interfaces say which methods are safe for
// concurrent use; ListenDNS is too.
type System interface {
	containernet.Kernel
	containernet.Bridge
	containernet.Prober
	containernet.ContainerProber
	// ListenDNS binds UDP and TCP at addr, even if the host does not have that address
	// yet: podman and CNI create the bridge only for the first container.
	ListenDNS(ctx context.Context, addr netip.AddrPort) (*net.UDPConn, net.Listener, error)
	Close()
}
