package main

import (
	"context"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/node"
)

// host links Consul's client, which shares serf with meshkv.
func host(_ context.Context, _ *node.Node) {
	must(api.NewClient(&api.Config{Address: "127.0.0.1:1"})).Coordinate()
}
