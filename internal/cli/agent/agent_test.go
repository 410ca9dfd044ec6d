package agent

import (
	"context"
	"net"
	"testing"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A virtualSystem is a System on the in-memory network of package nodetest.
type virtualSystem struct{ machine *nodetest.Machine }

func (s virtualSystem) Listen(addr string) (net.Listener, error) {
	return s.machine.Host.ListenTCP(addr)
}

func (s virtualSystem) ListenUDP(addr string) (net.PacketConn, error) {
	return s.machine.Host.ListenUDP(addr)
}

func (s virtualSystem) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return s.machine.Host.DialTCP(ctx, addr)
}

func (s virtualSystem) Configure(cfg *node.Config) {
	m := &s.machine.Config
	cfg.Network, cfg.Listen, cfg.Now = m.Network, m.Listen, m.Now
	s.machine.Disk.Attach(cfg)
}

// An agent works without flags or a configuration file, and both ways of shutting it
// down close its endpoints and stop its node.
func TestStartWithoutFlags(t *testing.T) {
	for name, shutdown := range map[string]func(*Agent, context.Context) error{"Run": (*Agent).Run, "Stop": (*Agent).Stop} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				o, m := virtualOptions(c)
				s := &o.Settings
				s.Redis.Addr = m.Host.Addr(6379)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				a, err := Start(ctx, o)
				if err != nil {
					t.Fatal(err)
				}
				if conn, err := m.Host.DialTCP(ctx, a.Addresses().Redis); err != nil {
					t.Errorf("dial the Redis endpoint: %v", err)
				} else {
					conn.Close()
				}

				cancel()
				if err := shutdown(a, ctx); err != nil {
					t.Errorf("shutdown: %v", err)
				}
				if !wait.Closed(a.Node().Done()) {
					t.Error("the node is still running")
				}
				if conn, err := m.Host.DialTCP(t.Context(), s.Redis.Addr); err == nil {
					conn.Close()
					t.Error("the Redis endpoint is still open")
				}
			})
		})
	}
}
