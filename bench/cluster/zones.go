package main

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
)

// zoneTraffic holds totals over all agents: the ops issued, and the ops and bytes sent
// to other zones.
type zoneTraffic struct{ issued, ops, bytes float64 }

// traffic reads the totals from the agents' metrics for the benchmark keyspace.
func traffic(ctx context.Context, nodes []*node) (sum zoneTraffic, err error) {
	for _, n := range nodes {
		values, err := measure.Metrics(ctx, n.Agent)
		if err != nil {
			return sum, err
		}
		sum.issued += values[`meshkv_ops_issued_total{keyspace="bench"}`]
		sum.ops += values[`meshkv_other_zones_sent_ops_total{keyspace="bench"}`]
		sum.bytes += values[`meshkv_other_zones_sent_bytes_total{keyspace="bench"}`]
	}
	return sum, nil
}

// settle opens the keyspace on every agent, and waits for the topology to stabilize.
func settle(ctx context.Context, nodes []*node) error {
	if _, err := openAll(ctx, nodes); err != nil {
		return err
	}
	time.Sleep(15 * time.Second) // unneeded links are closed after 10 s
	return nil
}
