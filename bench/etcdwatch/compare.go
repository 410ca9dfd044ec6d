package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// startMeshkv starts a cluster whose last agent serves the etcd API, and returns the address
// of that endpoint.
func startMeshkv(ctx context.Context, c *agents.Cluster) (string, error) {
	addrs, err := freeport.Addrs(1)
	if err != nil {
		return "", err
	}
	last := c.Agents[len(c.Agents)-1]
	last.Flags = append(last.Flags, "--etcd", addrs[0])
	return addrs[0], c.Start(ctx)
}

// etcdMembers returns three members, which are not started yet, and their client addresses.
func etcdMembers(bin, dir string) (members []*agents.Daemon, addrs []string, err error) {
	if addrs, err = freeport.Addrs(6); err != nil {
		return nil, nil, err
	}
	var cluster []string
	for i, peer := range addrs[3:] {
		cluster = append(cluster, fmt.Sprintf("e%d=http://%s", i, peer))
	}
	for i := range cluster {
		name, client, peer := fmt.Sprint("e", i), "http://"+addrs[i], "http://"+addrs[3+i]
		data := filepath.Join(dir, name)
		members = append(members, &agents.Daemon{Name: name, Binary: bin, Log: data + ".log", Args: []string{
			"--name", name, "--data-dir", data, "--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(cluster, ","),
		}})
	}
	return members, addrs[:3], nil
}

// awaitLeader waits until addr accepts a write, and reports whether it is the leader.
func awaitLeader(ctx context.Context, addr string) (leads bool, err error) {
	conn, err := dial(addr)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err = agents.Await(ctx, time.Minute, addr+" to accept a write", func(ctx context.Context) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("ready")})
		return err
	})
	if err != nil {
		return false, err
	}
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	return status.GetLeader() == status.GetHeader().GetMemberId(), err
}

// compare measures a meshkv agent that is not a server, an etcd follower and the etcd leader
// in turn, and prints the medians of the rounds.
func compare(ctx context.Context, meshkv, etcd string, rounds int, o load) (err error) {
	c, err := agents.New(ctx, agents.Options{Binary: meshkv, Agents: 4, Servers: 3})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	type target struct {
		name, addr     string
		p50, p99       []float64 // until the event
		putP50, putP99 []float64 // until the response to the put
	}
	targets := []*target{{name: "meshkv agent"}, {name: "etcd follower"}, {name: "etcd leader"}}
	if targets[0].addr, err = startMeshkv(ctx, c); err != nil {
		return err
	}
	members, addrs, err := etcdMembers(etcd, c.Dir)
	if err != nil {
		return err
	}
	for _, m := range members {
		if err := m.Start(); err != nil {
			return err
		}
		defer m.Kill()
	}
	for _, addr := range append(addrs, targets[0].addr) {
		switch leads, err := awaitLeader(ctx, addr); {
		case err != nil:
			return err
		case leads:
			targets[2].addr = addr
		case addr != targets[0].addr:
			targets[1].addr = addr
		}
	}
	for round := range rounds {
		for i := range targets {
			t := targets[(i+round)%len(targets)]
			took, err := o.run(ctx, t.addr)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			t.p50, t.p99 = append(t.p50, measure.Percentile(took.events, 50)), append(t.p99, measure.Percentile(took.events, 99))
			t.putP50, t.putP99 = append(t.putP50, measure.Percentile(took.puts, 50)), append(t.putP99, measure.Percentile(took.puts, 99))
		}
	}
	fmt.Printf("%d watches, %d puts/s, from put to event, medians of %d rounds\n", o.watches, o.rate, rounds)
	for _, t := range targets {
		fmt.Printf("%-14s p50 %6.2f ms  p99 %6.2f ms (%.2f to %.2f); to the put's response p50 %.2f ms, p99 %.2f ms\n", t.name,
			measure.Median(t.p50), measure.Median(t.p99), slices.Min(t.p99), slices.Max(t.p99), measure.Median(t.putP50), measure.Median(t.putP99))
	}
	return nil
}
