package commands

import (
	"context"
	"net"
	"os"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/doctor"
)

// A system provides the sockets and the service journal of the machine that a
// command runs on. Tests replace it to run agents on an in-memory network.
type system interface {
	agent.System
	// dial is like [net.Dialer.DialContext]. API clients use app.dial instead.
	dial(ctx context.Context, network, addr string) (net.Conn, error)
	// journal returns the end of the meshkv service's log, which is available
	// even when the node is down.
	journal(ctx context.Context) ([]byte, error)
	// canSudo reports whether sudo would give this user more permissions.
	canSudo() bool
}

// osSystem is the real machine.
type osSystem struct{ agent.OSSystem }

func (osSystem) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (osSystem) canSudo() bool { return os.Geteuid() > 0 } // Geteuid returns -1 on Windows

func (osSystem) journal(ctx context.Context) ([]byte, error) { return doctor.ReadJournal(ctx) }
