package main

import (
	"context"
	"net"
	"os/exec"

	"github.com/meshkv/meshkv/node"
)

// A system provides the sockets and the service journal of the machine that a
// command runs on. Tests replace it to run agents on an in-memory network.
type system interface {
	// dial is like [net.Dialer.DialContext]. API clients use app.dial instead.
	dial(ctx context.Context, network, addr string) (net.Conn, error)
	// listen opens the TCP listener of the etcd or Redis endpoint.
	listen(addr string) (net.Listener, error)
	// listenLocal opens the Unix socket in a data directory.
	listenLocal(dir string, group int) (net.Listener, error)
	// configure edits the configuration of a node before it is started or checked.
	configure(cfg *node.Config)
	// journal returns the end of the meshkv service's log, which is available
	// even when the node is down.
	journal(ctx context.Context) ([]byte, error)
}

// osSystem is the real machine.
type osSystem struct{}

func (osSystem) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (osSystem) listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (osSystem) listenLocal(dir string, group int) (net.Listener, error) {
	return listenLocal(dir, group)
}

func (osSystem) configure(*node.Config) {}

func (osSystem) journal(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectFor)
	defer cancel()
	return exec.CommandContext(ctx, "journalctl", "--unit", "meshkv", "--lines", "5000", "--no-pager", "--quiet").Output()
}
