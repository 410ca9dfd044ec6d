package mesh

import (
	"context"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/internal/base/rawio"
)

// A Network opens the sockets of one node. Addresses are host:port. If ListenUDP returns
// errors.ErrUnsupported, the node sends its membership packets over its links.
type Network interface {
	ListenTCP(addr string) (net.Listener, error)
	ListenUDP(addr string) (net.PacketConn, error)
	DialTCP(ctx context.Context, addr string) (net.Conn, error)
}

// A Resolver is an optional interface for a Network that resolves host names itself.
// Other Networks use the system resolver.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// A simulatedCPU is an optional interface for a Network that simulates a host. AwaitCPU
// is called after a timer has fired, so that the timer can be late in virtual time.
type simulatedCPU interface {
	AwaitCPU()
}

func awaitCPU(n Network) {
	if cpu, ok := n.(simulatedCPU); ok {
		cpu.AwaitCPU()
	}
}

// systemNetwork is the operating system's network. Most of its traffic is small messages to
// a node that is otherwise asleep, so its sockets use package rawio.
type systemNetwork struct{}

func (systemNetwork) ListenTCP(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return rawio.Listener(l), nil
}

func (systemNetwork) ListenUDP(addr string) (net.PacketConn, error) {
	conn, err := net.ListenPacket("udp", addr)
	return rawio.PacketConn(conn), err
}

func (systemNetwork) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	return rawio.Conn(conn), err
}
