//go:build linux

package lab

import (
	"context"
	"fmt"
	"net"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
)

// redisAddr is the address of a node's Redis endpoint, on the loopback interface of its
// namespace.
const redisAddr = "127.0.0.1:6379"

// RedisArgs returns the Options.Args that make each node serve a keyspace as Redis
// database 0. A plain cluster does not support them.
func RedisArgs(keyspace string) []string {
	return []string{"--redis", redisAddr, "--redis-keyspace", keyspace}
}

// Redis returns a new client of the node's Redis endpoint, which the caller must close.
// The client never repeats a command. If it cannot connect, its error matches
// client.ErrUnavailable.
func (n *Node) Redis() *goredis.Client {
	return goredis.NewClient(&goredis.Options{
		Addr:                  redisAddr,
		Password:              n.AccessToken(),
		MaxRetries:            -1,
		DialerRetries:         1,
		ContextTimeoutEnabled: true,
		PoolSize:              1024, // with fewer, a few failed dials make the pool pause for a second
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := n.dial(ctx, network, addr)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", client.ErrUnavailable, err)
			}
			return conn, nil
		},
	})
}
