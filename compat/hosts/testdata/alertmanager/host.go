package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/alertmanager/cluster"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/node"
)

// host starts Alertmanager's own gossip, which shares memberlist with meshkv.
func host(context.Context, *node.Node) {
	peer := must(cluster.Create(slog.New(slog.DiscardHandler), prometheus.NewRegistry(), "127.0.0.1:0", "", nil, false,
		cluster.DefaultPushPullInterval, cluster.DefaultGossipInterval, cluster.DefaultTCPTimeout, time.Second,
		cluster.DefaultProbeTimeout, cluster.DefaultProbeInterval, nil, false, "", "alertmanager"))
	check(peer.Leave(time.Second))
}
