//go:build linux

// Package segment creates a LAN segment of empty hosts for testing network faults
// without meshkv nodes. Each host is a network namespace with an address, plugged into
// a shared switch.
package segment

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/process"
)

// A Segment is a set of hosts and the switch that connects them.
type Segment struct {
	Switch netlab.Switch
	Hosts  []Host
}

// A Host is a network namespace. Its switch port has the same name as the host.
type Host struct {
	Name string
	In   netlab.Namespace
	Addr netip.Addr
}

// New creates n hosts named n1, n2 and so on, in namespaces whose names start with
// kind. The caller must close the segment even after an error.
func New(kind string, n int) (*Segment, error) {
	prefix := process.NamePrefix(kind)
	s := &Segment{Switch: netlab.Switch{Namespace: netlab.Namespace{Name: prefix + "switch"}}}
	if err := process.RemoveLeftovers(kind); err != nil {
		return s, err
	}
	if err := s.Switch.Create(); err != nil {
		return s, err
	}
	for i := range n {
		h := Host{Name: fmt.Sprintf("n%d", i+1), Addr: netip.AddrFrom4([4]byte{10, 253, 0, byte(i + 1)})}
		h.In = netlab.Namespace{Name: prefix + h.Name}
		if err := h.In.Create(); err != nil {
			return s, err
		}
		s.Hosts = append(s.Hosts, h)
		if err := s.Switch.Plug(netlab.Port{Name: h.Name, Inside: h.In, Link: "eth0", Addr: netip.PrefixFrom(h.Addr, 24)}); err != nil {
			return s, err
		}
	}
	return s, nil
}

// Names returns the names of the hosts.
func (s *Segment) Names() (names []string) {
	for _, h := range s.Hosts {
		names = append(names, h.Name)
	}
	return names
}

// Close removes the namespaces.
func (s *Segment) Close() error {
	errs := []error{s.Switch.Delete()}
	for _, h := range s.Hosts {
		errs = append(errs, h.In.Delete())
	}
	return errors.Join(errs...)
}

// ListenPacket opens a UDP socket on the host.
func (h Host) ListenPacket(port uint16) (c *net.UDPConn, err error) {
	err = h.In.Do(func() error {
		c, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(h.At(port)))
		return err
	})
	return c, err
}

// Listen opens a TCP listener on the host.
func (h Host) Listen(port uint16) (l net.Listener, err error) {
	err = h.In.Do(func() error {
		l, err = net.Listen("tcp4", h.At(port).String())
		return err
	})
	return l, err
}

// Dial opens a TCP connection from h to a port of another host.
func (h Host) Dial(ctx context.Context, to Host, port uint16) (net.Conn, error) {
	return h.In.DialContext(ctx, "tcp4", to.At(port).String())
}

// At returns the host's address with the given port.
func (h Host) At(port uint16) netip.AddrPort { return netip.AddrPortFrom(h.Addr, port) }
