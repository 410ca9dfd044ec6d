package wireguard

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// keepalive keeps the mapping of a NAT open while no Router sends probes.
const keepalive = 25 * time.Second

// A Device is a WireGuard device in the network namespace of the calling thread. It is not
// safe for concurrent use.
type Device struct {
	Name string

	client  *wgctrl.Client // nil until it is needed
	control string         // the name by which client knows the device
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

func (d *Device) read() (state *wgtypes.Device, err error) {
	if err = d.open(); err == nil {
		state, err = d.client.Device(d.control)
	}
	if err != nil {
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
	if err := d.client.ConfigureDevice(d.control, wgtypes.Config{PrivateKey: new(wgtypes.Key(private)), ListenPort: &port}); err != nil {
		return fmt.Errorf("listen on UDP port %d: %w; if another program uses it, choose another with 'meshkv net init --wireguard-port'", port, err)
	}
	return nil
}

// Peers reads the device's peers.
func (d *Device) Peers() ([]Peer, error) {
	state, err := d.read()
	if err != nil {
		return nil, err
	}
	peers := make([]Peer, len(state.Peers))
	for i, p := range state.Peers {
		endpoint := p.Endpoint.AddrPort()
		peers[i] = Peer{
			Key: Key(p.PublicKey), Endpoint: netip.AddrPortFrom(endpoint.Addr().Unmap(), endpoint.Port()),
			Established: p.LastHandshakeTime.Unix() > 0, Received: p.ReceiveBytes, Sent: p.TransmitBytes,
		}
		for _, subnet := range p.AllowedIPs {
			peers[i].Subnets = append(peers[i].Subnets, vxlan.Prefix(&subnet))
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
		err = d.client.ConfigureDevice(d.control, config)
	}
	if err = cmp.Or(err, probe(plan.Probes)); err != nil {
		return fmt.Errorf("program %s: %w", d.Name, err)
	}
	return nil
}

// probe sends an echo request to each address. The replies show in the peers' counters.
func probe(addrs []netip.Addr) error {
	if len(addrs) == 0 {
		return nil
	}
	request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{}}).Marshal(nil)
	if err != nil {
		return err
	}
	conn, err := net.ListenIP("ip4:1", nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(StepInterval)); err != nil {
		return err
	}
	for _, addr := range addrs {
		_, _ = conn.WriteToIP(request, &net.IPAddr{IP: addr.AsSlice()}) // an unsent probe counts as unanswered
	}
	return nil
}
