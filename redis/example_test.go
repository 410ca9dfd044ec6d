package redis_test

import (
	"context"
	"log"
	"net"

	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/redis"
)

// This example serves an embedded node's keyspaces to Redis clients.
func Example() {
	ln, err := net.Listen("tcp", "127.0.0.1:6379")
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{Name: "n1", HTTP: "off"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)

	server, err := redis.NewServer(n.API(), redis.Options{Keyspace: redis.DefaultKeyspace})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Stop(ctx)
	log.Print(server.Serve(ln))
}
