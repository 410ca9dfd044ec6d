package agent

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// pushPullType is the first byte that either side sends in memberlist's exchange of member lists.
const pushPullType = 6

// slowLists is a network on which each exchange of member lists takes two seconds. Links are as
// fast as usual, so a node receives its data before it learns which members are alive.
type slowLists struct {
	*testnet.Host
	delayed atomic.Int64 // number of exchanges
}

func (n *slowLists) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return n.wrap(n.Host.DialTCP(ctx, addr))
}

func (n *slowLists) ListenTCP(addr string) (net.Listener, error) {
	ln, err := n.Host.ListenTCP(addr)
	if err != nil {
		return nil, err
	}
	return slowListsListener{ln, n}, nil
}

func (n *slowLists) wrap(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &slowListsConn{Conn: conn, network: n}, nil
}

type slowListsListener struct {
	net.Listener
	network *slowLists
}

func (l slowListsListener) Accept() (net.Conn, error) { return l.network.wrap(l.Listener.Accept()) }

type slowListsConn struct {
	net.Conn
	network *slowLists
	written atomic.Bool
}

func (c *slowListsConn) Write(b []byte) (int, error) {
	if len(b) > 0 && !c.written.Swap(true) && b[0] == pushPullType {
		c.network.delayed.Add(1)
		time.Sleep(2 * time.Second)
	}
	return c.Conn.Write(b)
}
