package main

import (
	"context"

	"github.com/go-kit/log"
	"github.com/grafana/dskit/flagext"
	"github.com/grafana/dskit/kv/memberlist"
	"github.com/grafana/dskit/services"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/node"
)

// host starts dskit's key-value store. Both it and meshkv use Grafana's fork of memberlist.
func host(ctx context.Context, _ *node.Node) {
	var cfg memberlist.KVConfig
	flagext.DefaultValues(&cfg)
	cfg.TCPTransport.BindAddrs, cfg.TCPTransport.BindPort = []string{"127.0.0.1"}, 0
	kv := memberlist.NewKV(cfg, log.NewNopLogger(), nil, prometheus.NewRegistry())
	check(services.StartAndAwaitRunning(ctx, kv))
	check(services.StopAndAwaitTerminated(ctx, kv))
}
