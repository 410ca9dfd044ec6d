//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/vishvananda/netlink"
)

// Probe checks that this machine and user can run a lab. Any error that it returns
// wraps netlab.ErrUnsupported.
func Probe() error {
	return netlab.Probe(func() error {
		if err := netlink.LinkAdd(vxlan("probe-vxlan", Host{VTEP: netip.AddrFrom4([4]byte{10, 250, 0, 1})})); err != nil {
			return fmt.Errorf("VXLAN: %w", err)
		}
		return nil
	})
}

// UpOptions configures a new lab.
type UpOptions struct {
	Prefix     string // prefix for the names of all namespaces
	Hosts      int
	Containers int // containers per host
	// Insecure creates a cluster without certificates or encryption.
	Insecure bool
	// Agent is a command line that calls [Dir.RunAgent]. Up appends the directory and
	// the host name as arguments.
	Agent []string
}

// Up creates a lab and starts its agents. On failure it removes the lab again, but
// keeps the agents' logs and names their location in the error.
func (d Dir) Up(ctx context.Context, o UpOptions) (*State, error) {
	if err := Probe(); err != nil {
		return nil, err
	}
	s, err := Plan(o.Prefix, o.Hosts, o.Containers)
	if err != nil {
		return nil, err
	}
	if _, err := d.Load(); !errors.Is(err, ErrNoLab) {
		if err == nil {
			err = fmt.Errorf("%w in %s; take it down first", ErrExists, d)
		}
		return nil, err
	}
	if old, err := netlab.Namespaces(s.Prefix + "-"); err != nil || len(old) > 0 {
		return nil, errors.Join(err, fmt.Errorf("%w: there are namespaces named %s-…: take that lab down, or choose another prefix", ErrExists, s.Prefix))
	}
	s.dir, s.Insecure = d, o.Insecure
	if err := errors.Join(os.RemoveAll(d.failedDir()), d.Save(s)); err != nil {
		return nil, err
	}
	if !s.Insecure {
		if err := d.createCA(); err != nil {
			return nil, errors.Join(err, d.Down(context.WithoutCancel(ctx)))
		}
	}
	if err := d.build(ctx, s, o.Agent); err != nil {
		if kept := d.keepLogs(s); kept > 0 {
			err = fmt.Errorf("%w (the logs of %d agents are in %s)", err, kept, d.failedDir())
		}
		// Clean up even if ctx is canceled, which may be why the build failed.
		return nil, errors.Join(err, d.Down(context.WithoutCancel(ctx)))
	}
	return s, nil
}

// keepLogs moves the agents' logs to a directory that Down does not remove, and returns
// how many it moved. Running agents continue to write to the moved files.
func (d Dir) keepLogs(s *State) (kept int) {
	if os.MkdirAll(d.failedDir(), 0o755) != nil {
		return 0
	}
	for _, h := range s.Hosts {
		if os.Rename(d.logFile(h.Name), filepath.Join(d.failedDir(), h.Name+".log")) == nil {
			kept++
		}
	}
	return kept
}

func (d Dir) build(ctx context.Context, s *State, agent []string) error {
	if err := s.Switch().Create(); err != nil {
		return err
	}
	for _, h := range s.Hosts {
		if err := s.buildHost(h); err != nil {
			return err
		}
	}
	for _, c := range s.Containers {
		if err := s.namespace(c.Name).Create(); err != nil {
			return err
		}
	}
	for i := range s.Hosts {
		if err := d.startAgent(s, &s.Hosts[i], agent); err != nil {
			return err
		}
	}
	for i := range s.Hosts {
		h := &s.Hosts[i]
		lease, err := s.clientFor(*h).awaitLease(ctx, leaseTimeout)
		if err != nil {
			return err
		}
		s.assignAddresses(h, lease)
	}
	if err := d.Save(s); err != nil {
		return err
	}
	for _, h := range s.Hosts {
		if err := s.addGateway(h); err != nil {
			return err
		}
	}
	for _, c := range s.Containers {
		if err := s.plug(c); err != nil {
			return err
		}
		h, err := s.Host(c.Host)
		if err != nil {
			return err
		}
		if err := s.clientFor(*h).attach(ctx, c); err != nil {
			return err
		}
	}
	if len(s.Containers) == 0 { // the first container creates the keyspace of endpoints
		return nil
	}
	for _, h := range s.Hosts {
		if err := s.clientFor(h).awaitSynced(ctx, leaseTimeout); err != nil {
			return err
		}
	}
	return nil
}

// leaseTimeout bounds how long Up waits for a host's lease. It includes the time that
// the servers need to find each other and elect a leader.
const leaseTimeout = 30 * time.Second

// buildHost creates a host's namespace with its underlay link, its bridge, and a VXLAN
// device attached to that bridge.
func (s *State) buildHost(h Host) error {
	ns := s.namespace(h.Name)
	if err := ns.Create(); err != nil {
		return err
	}
	uplink := netlab.Port{Name: h.Name, Inside: ns, Link: "eth0", Addr: netip.PrefixFrom(h.VTEP, 24), MTU: MTU}
	if err := s.Switch().Plug(uplink); err != nil {
		return err
	}
	nl, err := ns.Handle()
	if err != nil {
		return err
	}
	defer nl.Close()

	mac := h.Node().MAC
	br := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridgeLink, MTU: OverlayMTU, HardwareAddr: mac[:]}}
	if err := nl.LinkAdd(br); err != nil {
		return fmt.Errorf("bridge of %s: %w", h.Name, err)
	}
	vx := vxlan(vxlanLink, h)
	vx.MasterIndex = br.Attrs().Index
	if err := nl.LinkAdd(vx); err != nil {
		return fmt.Errorf("VXLAN of %s: %w", h.Name, err)
	}
	// Disable learning on the bridge port as well as on the VXLAN device. Otherwise the
	// bridge would associate a container's MAC with this port, and keep sending its
	// frames into the tunnel after the container moves here.
	if err := nl.LinkSetLearning(vx, false); err != nil {
		return fmt.Errorf("port learning of %s: %w", h.Name, err)
	}
	return errors.Join(nl.LinkSetUp(vx), nl.LinkSetUp(br))
}

// addGateway assigns the first address of the host's subnet to its bridge.
func (s *State) addGateway(h Host) error {
	nl, err := s.namespace(h.Name).Handle()
	if err != nil {
		return err
	}
	defer nl.Close()
	br, err := nl.LinkByName(bridgeLink)
	if err != nil {
		return fmt.Errorf("bridge of %s: %w", h.Name, err)
	}
	gateway := &netlink.Addr{IPNet: &net.IPNet{IP: h.Node().Gateway().AsSlice(), Mask: net.CIDRMask(Pool.Bits(), 32)}}
	if err := nl.AddrAdd(br, gateway); err != nil {
		return fmt.Errorf("gateway of %s: %w", h.Name, err)
	}
	return nil
}

func vxlan(name string, h Host) *netlink.Vxlan {
	mac := h.Node().MAC
	return &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{Name: name, MTU: OverlayMTU, HardwareAddr: mac[:]},
		VxlanId:   VNI,
		SrcAddr:   h.VTEP.AsSlice(),
		Port:      4789,
		Learning:  false,
		Proxy:     true,
	}
}

// plug connects a container to the bridge of its host.
func (s *State) plug(c Container) error {
	h, err := s.Host(c.Host)
	if err != nil {
		return err
	}
	return netlab.Plug(s.namespace(c.Host), bridgeLink, netlab.Port{
		Name:    c.Name,
		Inside:  s.namespace(c.Name),
		Link:    "eth0",
		Addr:    netip.PrefixFrom(c.IP, Pool.Bits()),
		MAC:     c.MAC[:],
		MTU:     OverlayMTU,
		Gateway: h.Node().Gateway(),
	})
}

func (d Dir) startAgent(s *State, h *Host, agent []string) error {
	if err := os.MkdirAll(d.HostDir(h.Name), 0o755); err != nil {
		return err
	}
	log, err := os.OpenFile(d.logFile(h.Name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	args := append(append([]string{}, agent[1:]...), string(d), h.Name)
	cmd := exec.Command(agent[0], args...)
	cmd.Stdout, cmd.Stderr = log, log
	err = s.namespace(h.Name).Start(cmd, func(p netlab.Process) error {
		h.Agent = p
		return d.Save(s)
	})
	if err != nil {
		return fmt.Errorf("agent of %s: %w", h.Name, err)
	}
	return nil
}

// Down stops the lab's agents and removes everything that the lab created. It continues
// after errors, and may be called again.
func (d Dir) Down(ctx context.Context) error {
	s, err := d.Load()
	if errors.Is(err, ErrNoLab) {
		return os.RemoveAll(d.stateFile() + ".new")
	}
	if err != nil {
		return err
	}
	errs := make([]error, len(s.Hosts))
	var wg sync.WaitGroup
	for i, h := range s.Hosts {
		wg.Go(func() { errs[i] = h.Agent.End(ctx, 3*time.Second) })
	}
	wg.Wait()
	for _, ns := range s.Namespaces() {
		errs = append(errs, ns.Delete())
	}
	if err := errors.Join(errs...); err != nil {
		return err // keep the state file, so that Down can be retried
	}
	for _, h := range s.Hosts {
		errs = append(errs, os.RemoveAll(d.HostDir(h.Name)))
	}
	errs = append(errs, os.RemoveAll(d.authorityDir()), os.RemoveAll(d.stateFile()+".new"), os.RemoveAll(d.stateFile()))
	return errors.Join(errs...)
}

// Clean removes the lock file, the logs of a failed Up, and the directory if that
// leaves it empty. It does nothing while a lab is up.
func (d Dir) Clean() {
	if _, err := os.Stat(d.stateFile()); errors.Is(err, os.ErrNotExist) {
		os.RemoveAll(d.failedDir())
		os.Remove(d.lockFile())
		os.Remove(string(d))
	}
}
