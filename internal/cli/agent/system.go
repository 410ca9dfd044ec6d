package agent

import (
	"context"
	"net"

	"github.com/meshkv/meshkv/node"
)

// A System provides the sockets of the machine that an agent runs on. Tests
// replace it to run agents on an in-memory network.
type System interface {
	// Listen opens the TCP listener of an endpoint.
	Listen(addr string) (net.Listener, error)
	// ListenUDP opens the UDP socket of the DNS endpoint, which must implement dns.UDPConn.
	ListenUDP(addr string) (net.PacketConn, error)
	// Dial is like [net.Dialer.DialContext]. Nodes and API clients do not use it.
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
	// Configure edits the configuration of a node before it is started or checked.
	Configure(cfg *node.Config)
}

// OSSystem is the [System] of the real machine.
type OSSystem struct{}

func (OSSystem) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (OSSystem) ListenUDP(addr string) (net.PacketConn, error) { return net.ListenPacket("udp", addr) }

func (OSSystem) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (OSSystem) Configure(*node.Config) {}
