package redis_test

import (
	"context"
	"net"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
)

// An address is a server's host:port and a dialer that reaches it.
type address struct {
	hostPort string
	dialTCP  func(ctx context.Context, addr string) (net.Conn, error)
}

// connect opens a raw connection.
func (a address) connect(ctx context.Context) (net.Conn, error) { return a.dialTCP(ctx, a.hostPort) }

// listen opens a free port on a machine.
func listen(t *testing.T, m *nodetest.Machine) (net.Listener, address) {
	t.Helper()
	l, err := m.Host.ListenTCP(":0")
	if err != nil {
		t.Fatal(err)
	}
	return l, address{l.Addr().String(), m.Host.DialTCP}
}

// serve runs a server for a machine's node until the test ends.
func serve(t *testing.T, m *nodetest.Machine, o redis.Options) address {
	t.Helper()
	l, addr := listen(t, m)
	serveOn(t, l, m.Node, o)
	return addr
}

func serveOn(t *testing.T, l net.Listener, n *node.Node, o redis.Options) {
	t.Helper()
	s, err := redis.NewServer(n.API(), o)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop(context.Background())
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
}

// dial returns a go-redis client.
func dial(t *testing.T, addr address, change ...func(*goredis.Options)) *goredis.Client {
	t.Helper()
	o := &goredis.Options{
		Addr:        addr.hostPort,
		MaxRetries:  -1,
		ReadTimeout: time.Minute,
		Dialer:      func(ctx context.Context, _, _ string) (net.Conn, error) { return addr.connect(ctx) },
		// No call may wait for a connection: go-redis would take a timer from a global pool, and a
		// timer of another synctest bubble crashes the process. The default is 10 per CPU.
		PoolSize: 256,
	}
	for _, f := range change {
		f(o)
	}
	c := goredis.NewClient(o)
	t.Cleanup(func() { c.Close() })
	return c
}

// newToken gives a client of a secured cluster permissions, and returns its access token.
func newToken(t *testing.T, m *nodetest.Machine, name string, change client.AccessChange) string {
	t.Helper()
	change.Token = true
	socket := api.Visit{Local: &net.UnixAddr{Net: "unix", Name: "s"}} // has all permissions
	reply, err := m.Node.API().For(socket).Call(t.Context(), &client.Call{Op: client.OpChangeAccess, Key: name, Access: &change})
	if err != nil {
		t.Fatal(err)
	}
	return reply.Document.(client.Access).Token
}
