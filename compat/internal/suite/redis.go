//go:build linux

package suite

import (
	"context"
	"net"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// StartRedis starts a real Redis server without persistence, and returns its address
// once it accepts connections.
func StartRedis(flags ...string) (addr string, err error) {
	addrs, err := freeport.Addrs(1)
	if err != nil {
		return "", err
	}
	host, port, err := net.SplitHostPort(addrs[0])
	if err != nil {
		return "", err
	}
	d := NewServer("redis", "redis-server", append([]string{"--bind", host, "--port", port, "--save", "", "--dir", dir, "--loglevel", "warning"}, flags...)...)
	if err := d.Start(); err != nil {
		return "", err
	}
	return addrs[0], d.Await(context.Background(), agents.Timeout, "its port", func(context.Context) error {
		conn, err := net.Dial("tcp", addrs[0])
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
