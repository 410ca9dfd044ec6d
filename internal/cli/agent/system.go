package agent

import (
	"net"

	"github.com/meshkv/meshkv/node"
)

// A System provides the listeners of the machine that an agent runs on. Tests
// replace it to run agents on an in-memory network.
type System interface {
	// Listen opens the TCP listener of the etcd or Redis endpoint.
	Listen(addr string) (net.Listener, error)
	// ListenLocal opens the Unix socket in the data directory dir. The socket's owner
	// may connect to it, and so may members of the group with the given ID. An ID of -1
	// means no group.
	ListenLocal(dir string, group int) (net.Listener, error)
	// Configure edits the configuration of a node before it is started or checked.
	Configure(cfg *node.Config)
}

// OSSystem is the [System] of the real machine.
type OSSystem struct{}

func (OSSystem) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (OSSystem) ListenLocal(dir string, group int) (net.Listener, error) {
	return listenLocal(dir, group)
}

func (OSSystem) Configure(*node.Config) {}
