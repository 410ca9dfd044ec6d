package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// redisPipeline is the number of commands that are sent before their replies are read.
const redisPipeline = 1000

// loadRedis starts redis-server without persistence, and stores the keys in it.
func loadRedis(ctx context.Context, redis *agents.Daemon, dir string, keys int) error {
	addrs, err := freeport.Addrs(1)
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addrs[0])
	redis.Args = []string{"--bind", host, "--port", port, "--dir", dir, "--save", "", "--loglevel", "nothing"}
	if err := redis.Start(); err != nil {
		return err
	}
	var conn net.Conn
	err = redis.Await(ctx, time.Minute, "a connection", func(ctx context.Context) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addrs[0])
		return err
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	r, w := bufio.NewReader(conn), bufio.NewWriter(conn)
	for first := 0; first < keys; first += redisPipeline {
		n := min(redisPipeline, keys-first)
		for i := range n {
			k, v := entry(first + i)
			fmt.Fprintf(w, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(k), k, len(v), v)
		}
		if err := w.Flush(); err != nil {
			return err
		}
		for range n {
			reply, err := r.ReadString('\n')
			if err != nil {
				return err
			}
			if reply != "+OK\r\n" {
				return fmt.Errorf("redis-server replied %q to SET", reply)
			}
		}
	}
	return nil
}
