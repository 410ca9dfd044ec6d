// Package clitest provides the simulated machines on which tests run meshkv commands,
// including "meshkv agent", in their own process and in virtual time. Package nodetest
// explains the rules for such tests.
//
// It must not import internal/cli/commands, because the tests of that package import it.
package clitest

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A Bed is a set of machines on one in-memory network.
type Bed struct {
	Cluster *nodetest.Cluster
	sockets sync.Map // path of a Unix socket -> TCP address that emulates it
}

// NewSystem adds a machine with an empty disk.
func (b *Bed) NewSystem() *System {
	name := fmt.Sprint("machine-", len(b.Cluster.Machines()))
	return &System{b.Cluster.NewMachine(node.Config{Name: name}), b}
}

// HasSocket reports whether an agent has ever listened on the Unix socket at path.
func (b *Bed) HasSocket(path string) bool {
	_, ok := b.sockets.Load(path)
	return ok
}

// A System is one machine of a [Bed]. It implements commands.System.
type System struct {
	Machine *nodetest.Machine // provides the host, the disk and the clock
	bed     *Bed
}

// Env returns the environment for a command in a [Bed]. With these variables set, an agent
// does not change the process-wide GC settings.
func Env() map[string]string { return map[string]string{"GOGC": "100", "GOMEMLIMIT": "off"} }

// DialNode is the [remote.DialFunc] of the commands on this machine.
func (s *System) DialNode(ctx context.Context, addrs string, o *client.DialOptions) (remote.Node, error) {
	o.DialTo = s.DialAPI
	c, err := client.Dial(ctx, addrs, o)
	if err != nil {
		return nil, err
	}
	return unprofiledClient{c}, nil
}

// DialAPI connects to an address in the format of remote.ParseAddr.
func (s *System) DialAPI(ctx context.Context, addr string) (net.Conn, error) {
	if path, ok := strings.CutPrefix(addr, remote.UnixScheme); ok {
		return s.Dial(ctx, "unix", path)
	}
	return s.Dial(ctx, "tcp", strings.TrimPrefix(addr, "https://"))
}

// Dial is like [net.Dialer.DialContext].
func (s *System) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if network == "unix" {
		target, ok := s.bed.sockets.Load(addr)
		if !ok {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ENOENT}
		}
		addr = target.(string)
	}
	return s.Machine.Host.DialTCP(ctx, addr)
}

// Listen opens a TCP listener.
func (s *System) Listen(addr string) (net.Listener, error) {
	return s.Machine.Host.ListenTCP(addr)
}

// ListenUDP opens a UDP socket.
func (s *System) ListenUDP(addr string) (net.PacketConn, error) {
	return s.Machine.Host.ListenUDP(addr)
}

// listenLocal emulates the Unix socket without creating a file. Unlike a real socket,
// it can be reached from all machines.
func (s *System) listenLocal(path string) (net.Listener, error) {
	l, err := s.Listen(":0")
	if err != nil {
		return nil, err
	}
	s.bed.sockets.Store(path, l.Addr().String())
	return unixListener{l, &net.UnixAddr{Net: "unix", Name: path}}, nil
}

// Configure makes a node use the network, the disk and the clock of this machine.
func (s *System) Configure(cfg *node.Config) {
	m := &s.Machine.Config
	cfg.Network, cfg.Listen, cfg.Now = m.Network, m.Listen, m.Now
	s.Machine.Disk.Attach(cfg)
	cfg.ListenLocal = s.listenLocal
}

// CanSudo reports false, as it does for root.
func (s *System) CanSudo() bool { return false }

// Journal fails as it does on a machine without journalctl.
func (s *System) Journal(context.Context) ([]byte, error) { return nil, exec.ErrNotFound }

// A unixListener makes its connections look like those of a Unix socket, on which
// a node requires no access token.
type unixListener struct {
	net.Listener
	addr net.Addr
}

func (l unixListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return unixConn{c, l.addr}, nil
}

type unixConn struct {
	net.Conn
	addr net.Addr
}

func (c unixConn) LocalAddr() net.Addr  { return c.addr }
func (c unixConn) RemoteAddr() net.Addr { return c.addr }

// An unprofiledClient only pretends to take CPU profiles: the profiler is global
// to the process, and would stop virtual time.
type unprofiledClient struct{ *client.Client }

func (c unprofiledClient) Inspect(ctx context.Context, what string) ([]byte, error) {
	if what != client.InspectCPU {
		return c.Client.Inspect(ctx, what)
	}
	select {
	case <-time.After(3 * time.Second):
		return []byte("profile"), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
