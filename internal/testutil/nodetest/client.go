package nodetest

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// ClientHost is the host from which Dial connects. A partition that does not list
// it leaves it with the other unlisted hosts.
const ClientHost = "client"

// Dial connects a client on ClientHost to the API of the first reachable machine,
// as [client.Dial] does with several addresses. o may be nil. The client is closed
// when the test ends.
func (c *Cluster) Dial(o *client.DialOptions, machines ...*Machine) *client.Client {
	c.t.Helper()
	addrs := make([]string, len(machines))
	for i, m := range machines {
		addrs[i] = m.Node.APIAddr()
	}
	return c.dial(ClientHost, strings.Join(addrs, ","), o)
}

// Client connects a client on the machine itself, so partitions do not affect it.
// It reconnects when the node restarts. o may be nil; a secured node requires
// o.AccessToken. The client is closed when the test ends.
func (m *Machine) Client(o *client.DialOptions) *client.Client {
	m.t.Helper()
	return m.cluster.dial(m.Name(), m.Node.APIAddr(), o)
}

func (c *Cluster) dial(from, addrs string, o *client.DialOptions) *client.Client {
	c.t.Helper()
	var opts client.DialOptions
	if o != nil {
		opts = *o
	}
	opts.DialTo = c.Net.Host(from).DialTCP
	cl, err := client.Dial(c.t.Context(), addrs, &opts)
	if err != nil {
		c.t.Fatalf("dial %s: %v", addrs, err)
	}
	c.t.Cleanup(func() { cl.Close() })
	return cl
}

// HTTPClient returns a client that connects from the machine itself. Use it with
// URLs of m.Node.APIAddr().
func (m *Machine) HTTPClient() *http.Client {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return m.Host.DialTCP(ctx, addr) },
	}
	m.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// AdminToken creates an access token with all permissions, and gives it time to
// reach the other nodes. The machine must be a server of a secured cluster.
func (m *Machine) AdminToken() string {
	m.t.Helper()
	all := []string{"*"}
	change := &client.AccessChange{Read: all, Write: all, Admin: all, Token: true}
	reply, err := m.Node.API().Call(m.t.Context(), &client.Call{Op: client.OpChangeAccess, Key: "admin", Access: change})
	if err != nil {
		m.t.Fatalf("create an access token at %s: %v", m.Name(), err)
	}
	Settle(time.Second)
	return reply.Document.(client.Access).Token
}
