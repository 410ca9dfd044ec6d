package wireguard

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// keepalive keeps the mapping of a NAT open while no Router sends probes.
const keepalive = 25 * time.Second

const (
	// callTimeout limits a call of the device, for which package wgctrl has no deadline.
	callTimeout = 3 * time.Second
	// routeInterval is how often the routes that have an MTU are repaired.
	routeInterval = 10 * time.Second
	// mtuRouteMetric keeps those routes from replacing others to the same subnet, such as those of VXLAN.
	// It is below the metrics of the other routes to a block of named networks.
	mtuRouteMetric = 7948
)

// A Device is a WireGuard device in the network namespace of the calling thread. It is not
// safe for concurrent use.
type Device struct {
	Name string

	client  *wgctrl.Client // nil until it is needed
	control string         // the name by which client knows the device
	overdue chan error     // receives the result of a call that has timed out; nil if there is none
	prober  prober

	mtus   map[netip.Prefix]int // as set at the time routed
	routed time.Time
}

// Create creates a device in the kernel or, if that has no WireGuard, by starting userspace,
// a command that runs [Serve]. Either kind outlives this process, until its link is deleted.
func Create(name string, userspace *exec.Cmd) (inKernel bool, err error) {
	err = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: name, TxQLen: -1}})
	if errors.Is(err, unix.EOPNOTSUPP) {
		return false, startUserspace(userspace)
	}
	return true, err
}

// Close leaves the device as it is. A later call opens it again.
func (d *Device) Close() {
	d.prober.close()
	d.mtus = nil
	if d.client != nil {
		d.client.Close()
		d.client = nil
	}
}

func (d *Device) open() error {
	if d.client != nil {
		return nil
	}
	link, err := netlink.LinkByName(d.Name)
	if err != nil {
		return err
	}
	if d.control = d.Name; link.Type() != "wireguard" {
		if d.control, err = socketName(); err != nil {
			return err
		}
	}
	d.client, err = wgctrl.New()
	return err
}

// call runs f within callTimeout. A call that is overdue cannot be canceled, so all others fail
// until it has returned. That keeps changes in order, and bounds the goroutines.
func (d *Device) call(f func(c *wgctrl.Client, device string) error) error {
	if d.overdue != nil && len(d.overdue) == 0 {
		return ErrFrozen
	}
	d.overdue = nil
	if err := d.open(); err != nil {
		return err
	}
	result, client, control := make(chan error, 1), d.client, d.control
	go func() { result <- f(client, control) }()
	select {
	case err := <-result:
		return err
	case <-time.After(callTimeout):
		d.overdue = result
		return ErrFrozen
	}
}

func (d *Device) configure(config wgtypes.Config) error {
	return d.call(func(c *wgctrl.Client, device string) error { return c.ConfigureDevice(device, config) })
}

func (d *Device) read() (*wgtypes.Device, error) {
	var state *wgtypes.Device
	if err := d.call(func(c *wgctrl.Client, device string) (err error) {
		state, err = c.Device(device)
		return err
	}); err != nil {
		d.Close()
		return nil, fmt.Errorf("read %s: %w", d.Name, err)
	}
	return state, nil
}

// Listen sets the device's private key and UDP port, unless it has them.
func (d *Device) Listen(private Key, port int) error {
	state, err := d.read()
	if err != nil || Key(state.PublicKey) == private.Public() && state.ListenPort == port {
		return err
	}
	if err := d.configure(wgtypes.Config{PrivateKey: new(wgtypes.Key(private)), ListenPort: &port}); err != nil {
		return usererr.Advised(fmt.Errorf("listen on UDP port %d: %w; if another program uses it, choose another with 'meshkv net init --wireguard-port'", port, err))
	}
	return nil
}

// Peers reads the device's peers.
func (d *Device) Peers() ([]Peer, error) {
	state, err := d.read()
	if err != nil {
		return nil, err
	}
	peers, replies := make([]Peer, len(state.Peers)), d.prober.takeReplies()
	for i, p := range state.Peers {
		endpoint := p.Endpoint.AddrPort()
		peers[i] = Peer{
			Key: Key(p.PublicKey), Endpoint: netip.AddrPortFrom(endpoint.Addr().Unmap(), endpoint.Port()),
			Established: p.LastHandshakeTime.Unix() > 0, Received: p.ReceiveBytes, Sent: p.TransmitBytes,
		}
		for _, subnet := range p.AllowedIPs {
			prefix := vxlan.Prefix(&subnet)
			peers[i].Subnets, peers[i].Replies = append(peers[i].Subnets, prefix), append(peers[i].Replies, replies[prefix.Addr()]...)
		}
	}
	return peers, nil
}

// Apply makes the plan's changes, and sends its probes.
func (d *Device) Apply(plan Plan) error {
	var config wgtypes.Config
	for _, c := range plan.Changes {
		p := wgtypes.PeerConfig{PublicKey: wgtypes.Key(c.Key), Remove: c.Remove, ReplaceAllowedIPs: c.Replace}
		if !c.Remove {
			p.PersistentKeepaliveInterval = new(keepalive)
		}
		if c.Endpoint.IsValid() {
			p.Endpoint = net.UDPAddrFromAddrPort(c.Endpoint)
		}
		for _, subnet := range c.Subnets {
			p.AllowedIPs = append(p.AllowedIPs, *vxlan.IPNet(subnet))
		}
		config.Peers = append(config.Peers, p)
	}
	err := d.open()
	if err == nil && len(config.Peers) > 0 {
		err = d.configure(config)
	}
	if err == nil {
		err = errors.Join(d.prober.send(plan.Probes), d.setMTUs(plan.MTUs))
	}
	if err != nil {
		return fmt.Errorf("program %s: %w", d.Name, err)
	}
	return nil
}

// setMTUs maintains the routes that have an MTU. Each overrides the route of the main table
// that would otherwise lead to the device.
func (d *Device) setMTUs(want map[netip.Prefix]int) error {
	if maps.Equal(want, d.mtus) && time.Since(d.routed) < routeInterval {
		return nil
	}
	link, err := netlink.LinkByName(d.Name) // the device may have been recreated since it was opened
	if err != nil {
		return err
	}
	index := link.Attrs().Index
	routes, err := netlink.RouteListFiltered(unix.AF_INET, &netlink.Route{LinkIndex: index}, netlink.RT_FILTER_OIF)
	errs := []error{err}
	for _, r := range routes {
		dst := vxlan.Prefix(r.Dst)
		if r.MTU != 0 && (want[dst] == 0 || r.Priority != mtuRouteMetric) { // version 0.5 used another metric
			errs = append(errs, netlink.RouteDel(&r))
		}
		if r.MTU != 0 || r.Type != unix.RTN_UNICAST {
			continue
		}
		for subnet, mtu := range want {
			if dst.Bits() <= subnet.Bits() && dst.Contains(subnet.Addr()) {
				errs = append(errs, netlink.RouteReplace(&netlink.Route{
					LinkIndex: index, Table: r.Table, Scope: r.Scope, Src: r.Src, Dst: vxlan.IPNet(subnet), MTU: mtu, Priority: mtuRouteMetric,
				}))
			}
		}
	}
	if err = errors.Join(errs...); err != nil {
		return fmt.Errorf("set the MTU of a route: %w", err)
	}
	d.mtus, d.routed = want, time.Now()
	return nil
}
