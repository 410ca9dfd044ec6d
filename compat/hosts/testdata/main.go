// This file is shared by all host programs. It forms a cluster of two nodes, writes through
// Raft, and then calls the host's own code in host.go.
package main

import (
	"context"
	"log"
	"time"

	"github.com/meshkv/meshkv/node"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	server := must(node.Start(ctx, node.Config{
		Name: "server", Bind: "127.0.0.1:0", HTTP: "127.0.0.1:0",
		Server: true, BootstrapServers: []string{"server"}, StrongKeyspaces: []string{"strong"},
	}))
	defer server.Stop(ctx)
	agent := must(node.Start(ctx, node.Config{
		Name: "agent", Bind: "127.0.0.1:0", HTTP: "off",
		Join: []string{server.MeshAddr()}, StrongKeyspaces: []string{"strong"},
	}))
	defer agent.Stop(ctx)
	check(agent.WaitReady(ctx))
	must(must(agent.Keyspace(ctx, "strong")).Put(ctx, "key", []byte("value"), nil))
	host(ctx, server)
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
