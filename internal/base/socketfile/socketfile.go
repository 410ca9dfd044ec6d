// Package socketfile names the admin socket in a data directory, for nodes and their clients.
package socketfile

import (
	"context"
	"net"
	"path/filepath"
)

const (
	// Name is the socket of an agent, and the path that clients dial.
	Name = "meshkv.sock"
	// Fallback is the socket of a node whose application may create Name itself.
	Fallback = "meshkv-node.sock"
)

// Dial connects to the Unix socket at path. If that fails and path ends in Name, it tries Fallback
// in the same directory. The error is that of the first attempt.
func Dial(ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), path string) (net.Conn, error) {
	conn, err := dial(ctx, "unix", path)
	if dir, file := filepath.Split(path); err != nil && file == Name {
		if conn, err := dial(ctx, "unix", dir+Fallback); err == nil {
			return conn, nil
		}
	}
	return conn, err
}
