package containernet

import (
	"context"
	"errors"
	"net/netip"

	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

// ErrLocked means that another process, normally the daemon, uses the state directory.
var ErrLocked = errors.New("'meshkv net run' is already running on this host")

// A Kernel is the operating system of one host.
type Kernel interface {
	// Lock creates and locks the state directory, or returns ErrLocked.
	Lock(dir string) (unlock func(), err error)
	// Underlay resolves an interface name or a local address. If mapped is true, it also
	// accepts an address that NAT maps to this host. It is safe for concurrent use.
	Underlay(nameOrAddr string, mapped bool) (Interface, error)
	// CheckRange returns an error if r, as the shared range, overlaps a route that the network did
	// not create. It is safe for concurrent use.
	CheckRange(r netip.Prefix) error
	// Uses lists the routes of all tables, the name servers and the peers of open connections,
	// except for those of the network itself. It is safe for concurrent use.
	Uses() ([]Use, error)
	// Configure creates or repairs the tunnel device of h, and describes the changes that
	// it made. It deletes the device of the other kind of tunnel,
	// unless the host is switching.
	Configure(ctx context.Context, h Host, switching bool) (changes []string, err error)
	// Tables reads the entries of the VXLAN device.
	Tables() (vxlan.Tables, error)
	// Apply changes these entries. It continues after a change fails.
	Apply(vxlan.Changes) error
	// Admit drops the network's VXLAN packets unless they come from one of the sources.
	// With h.AnySource, it drops only those that bypass an underlay that is a VPN.
	Admit(ctx context.Context, h Host, sources []netip.Addr) error
	// RemoveTunnel deletes the tunnel devices, if they exist.
	RemoveTunnel() error
	// Remove deletes everything that Configure and Bridge.Isolate created, and the bridges.
	Remove(ctx context.Context, h Host) error
}

// A WireGuardDevice is the device that Kernel.Configure creates; see [wireguard.Device].
type WireGuardDevice interface {
	Listen(private wireguard.Key, port int) error
	Peers() ([]wireguard.Peer, error)
	Apply(wireguard.Plan) error
	LastError() string
}

// The supported container runtimes.
const (
	Docker = "docker"
	Podman = "podman"
	CNI    = "cni"
)

// CNIDataDir holds the reservations of the CNI plugin host-local: for each network, a directory of files
// that are named by an address. It is on a tmpfs, so that a reboot frees the addresses.
const CNIDataDir = "/run/meshkv-net"

// A RuntimeSpec identifies a container runtime.
type RuntimeSpec struct {
	Kind string `json:"kind"` // Docker, Podman or CNI
	Path string `json:"path"` // the engine's socket, or the directory of CNI configurations
}

// A Runtime is the container runtime of one host. It is safe for concurrent use.
type Runtime interface {
	Spec() RuntimeSpec
	// Inspect reports whether the runtime has a network with the name of s, a segment of h. If
	// that network does not match s, or Create did not make it, Inspect also returns an error.
	// A segment without a subnet matches any.
	Inspect(ctx context.Context, h Host, s Segment) (exists bool, err error)
	// Create creates the network for s, a segment of h.
	Create(ctx context.Context, h Host, s Segment) error
	// Remove deletes the named network, if it exists and Create made it.
	Remove(ctx context.Context, name string) error
	// Containers lists the running containers on the segments of h.
	Containers(ctx context.Context, h Host) ([]Container, error)
	Inventory(ctx context.Context) (Inventory, error)
	SwarmRole(ctx context.Context) (SwarmRole, error)
	// Reconnect connects a stopped container to the name c.Network, with c.FixedAddr. The network need not exist yet.
	Reconnect(ctx context.Context, c StoppedContainer) error
	// Names lists the names of all containers on the segments, whether they run or not.
	Names(ctx context.Context, segments []Segment) (NetworkNames, error)
	// InternalSubnets lists the subnets of the runtime's own networks that do not lead to the outside.
	InternalSubnets(ctx context.Context) ([]netip.Prefix, error)
	// RepairGateways keeps the outside reachable for the containers that are on a Swarm overlay and an internal segment of h.
	RepairGateways(ctx context.Context, h Host) error
	// Watch calls changed once it is watching, and whenever the network or its containers
	// may have changed. It returns when ctx is done or the runtime stops.
	Watch(ctx context.Context, changed func()) error
}
