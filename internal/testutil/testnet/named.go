package testnet

import (
	"context"
	"net"
)

// defaultPort is the port of Listen and Dial.
const defaultPort = 7950

// Listen accepts the streams that other hosts open with Dial. The two suit code
// that addresses its peers by name, without a port.
func (h *Host) Listen() (net.Listener, error) { return h.ListenTCP(h.Addr(defaultPort)) }

// Dial opens a stream to the named host, which refuses it unless it has called
// Listen.
func (h *Host) Dial(ctx context.Context, name string) (net.Conn, error) {
	return h.DialTCP(ctx, h.network.Host(name).Addr(defaultPort))
}

// Cut severs the connections that dialer made to acceptor, and makes new dials
// wait until Reconnect or Heal. The acceptor can still connect to the dialer.
func (n *Network) Cut(dialer, acceptor string) {
	n.Block(Route{dialer, acceptor, Requests})
	n.Sever(dialer, acceptor)
}

// Reconnect lets dialer connect to acceptor again after Cut. The severed
// connections stay silent.
func (n *Network) Reconnect(dialer, acceptor string) { n.Unblock(Route{dialer, acceptor, Requests}) }
