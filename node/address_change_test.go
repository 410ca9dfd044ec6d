package node_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A movingHost is a mesh.Network whose sockets move from one test host to another.
// Every host name resolves to the current host.
type movingHost struct {
	hosts   [2]*testnet.Host
	tcp     [2]net.Listener
	udp     [2]net.PacketConn
	current atomic.Int32
}

// move switches to the second host. Packets to the first are dropped silently.
func (m *movingHost) move(c *nodetest.Cluster) {
	c.Net.Block(testnet.Route{To: m.hosts[0].Name()})
	c.Net.Block(testnet.Route{From: m.hosts[0].Name()})
	m.current.Store(1)
	m.tcp[0].Close() // the callers retry, on the new sockets
	m.udp[0].Close()
}

func (m *movingHost) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return []netip.Addr{m.hosts[m.current.Load()].IP()}, nil
}

func (m *movingHost) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return m.hosts[m.current.Load()].DialTCP(ctx, addr)
}

func (m *movingHost) ListenTCP(string) (net.Listener, error) {
	var errs [2]error
	for i, h := range m.hosts {
		m.tcp[i], errs[i] = h.ListenTCP(":7950")
	}
	return movingListener{m.tcp[0], m}, errors.Join(errs[:]...)
}

func (m *movingHost) ListenUDP(string) (net.PacketConn, error) {
	var errs [2]error
	for i, h := range m.hosts {
		m.udp[i], errs[i] = h.ListenUDP(":7950")
	}
	return movingSocket{m.udp[0], m}, errors.Join(errs[:]...)
}

type movingListener struct {
	net.Listener
	m *movingHost
}

func (l movingListener) Accept() (net.Conn, error) { return l.m.tcp[l.m.current.Load()].Accept() }
func (l movingListener) Close() error              { return l.m.tcp[l.m.current.Load()].Close() }

type movingSocket struct {
	net.PacketConn
	m *movingHost
}

func (s movingSocket) socket() net.PacketConn                   { return s.m.udp[s.m.current.Load()] }
func (s movingSocket) ReadFrom(b []byte) (int, net.Addr, error) { return s.socket().ReadFrom(b) }
func (s movingSocket) Close() error                             { return s.socket().Close() }
func (s movingSocket) WriteTo(b []byte, to net.Addr) (int, error) {
	return s.socket().WriteTo(b, to)
}

// Two of three running servers get new addresses, and then have a quorum without the third.
func TestRunningServersChangeTheirAddress(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
		all := []*nodetest.Machine{s1}
		var moving []*movingHost
		for _, name := range []string{"s2", "s3"} {
			m := c.NewMachine(node.Config{Name: name, Server: true, Advertise: "dynamic.test:7950", Join: []string{s1.JoinAddr(true)}})
			h := &movingHost{hosts: [2]*testnet.Host{m.Host, c.Net.Host(name + "-new")}}
			m.Config.Network = h
			m.Start()
			all, moving = append(all, m), append(moving, h)
		}
		nodetest.AwaitVoters(t, "_system", 3, all...)
		c.CreateStrong("locks", 3)

		for i, h := range moving {
			h.move(c)
			name, addr := all[i+1].Name(), h.hosts[1].Addr(7950)
			took := nodetest.Await(t, "all nodes list the new address", func() bool {
				return !slices.ContainsFunc(all, func(at *nodetest.Machine) bool {
					m := listedMember(t, at, name)
					return m.Addr != addr || m.Status != client.MemberAlive
				})
			})
			if took > 20*time.Second {
				t.Errorf("the new address of %s was known after %v", name, took)
			}
		}
		nodetest.Settle(30 * time.Second)
		nodetest.AwaitReady(t, all...)
		s1.Stop()
		ks := open(t, all[1], "locks")
		ctx := within(t, 10*time.Second)
		if _, err := ks.Put(ctx, "key", []byte("value"), nil); err != nil {
			t.Fatalf("write without s1: %v", err)
		}
		nodetest.Await(t, "the restarted membership detects a failure", func() bool {
			return listedMember(t, all[1], "s1").Status == client.MemberFailed
		})
	})
}
