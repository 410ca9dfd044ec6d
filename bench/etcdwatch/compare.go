package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// A lab runs the processes of one comparison on loopback, with their files in dir.
type lab struct {
	dir       string
	processes []*exec.Cmd
}

func (l *lab) start(name, bin string, args ...string) error {
	log, err := os.Create(filepath.Join(l.dir, name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(bin, append(args, "--name", name, "--data-dir", filepath.Join(l.dir, name))...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	l.processes = append(l.processes, cmd)
	return nil
}

func (l *lab) close() error {
	for _, cmd := range l.processes {
		cmd.Process.Kill()
		cmd.Wait()
	}
	return os.RemoveAll(l.dir)
}

// startMeshkv starts three servers and an agent, and returns the agent's etcd address.
func (l *lab) startMeshkv(bin string) (string, error) {
	addrs, err := freeport.Addrs(6)
	if err != nil {
		return "", err
	}
	for i, name := range []string{"s1", "s2", "s3", "agent"} {
		args := []string{"agent", "--bind", addrs[i], "--join", addrs[0]}
		if name == "agent" {
			args = append(args, "--etcd", addrs[4], "--http", addrs[5])
		} else {
			args = append(args, "--server", "--bootstrap-servers", "s1,s2,s3", "--http", "off")
		}
		if err := l.start(name, bin, args...); err != nil {
			return "", err
		}
	}
	return addrs[4], nil
}

// startEtcd starts three members, and returns their client addresses.
func (l *lab) startEtcd(bin string) ([]string, error) {
	addrs, err := freeport.Addrs(6)
	if err != nil {
		return nil, err
	}
	var members []string
	for i, peer := range addrs[3:] {
		members = append(members, fmt.Sprintf("e%d=http://%s", i, peer))
	}
	for i := range members {
		client, peer := "http://"+addrs[i], "http://"+addrs[3+i]
		if err := l.start(fmt.Sprint("e", i), bin, "--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(members, ",")); err != nil {
			return nil, err
		}
	}
	return addrs[:3], nil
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
	for {
		if _, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("ready")}); err == nil {
			break
		}
		if wait.Sleep(ctx, 200*time.Millisecond) != nil {
			return false, fmt.Errorf("%s accepts no write: %w", addr, err)
		}
	}
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	return status.GetLeader() == status.GetHeader().GetMemberId(), err
}

// compare measures a meshkv agent that is not a server, an etcd follower and the etcd leader
// in turn, and prints the medians of the rounds.
func compare(ctx context.Context, meshkv, etcd string, rounds int, o load) (err error) {
	dir, err := os.MkdirTemp("", "etcdwatch-")
	if err != nil {
		return err
	}
	l := &lab{dir: dir}
	defer func() { err = errors.Join(err, l.close()) }()
	type target struct {
		name, addr     string
		p50, p99       []time.Duration // until the event
		putP50, putP99 []time.Duration // until the response to the put
	}
	targets := []*target{{name: "meshkv agent"}, {name: "etcd follower"}, {name: "etcd leader"}}
	if targets[0].addr, err = l.startMeshkv(meshkv); err != nil {
		return err
	}
	members, err := l.startEtcd(etcd)
	if err != nil {
		return err
	}
	for _, addr := range append(members, targets[0].addr) {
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
			took, err := measure(ctx, t.addr, o)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			t.p50, t.p99 = append(t.p50, quantile(took.events, 0.5)), append(t.p99, quantile(took.events, 0.99))
			t.putP50, t.putP99 = append(t.putP50, quantile(took.puts, 0.5)), append(t.putP99, quantile(took.puts, 0.99))
		}
	}
	fmt.Printf("%d watches, %d puts/s, from put to event, medians of %d rounds\n", o.watches, o.rate, rounds)
	for _, t := range targets {
		fmt.Printf("%-14s p50 %6.2f ms  p99 %6.2f ms (%.2f to %.2f); to the put's response p50 %.2f ms, p99 %.2f ms\n", t.name,
			ms(quantile(t.p50, 0.5)), ms(quantile(t.p99, 0.5)), ms(slices.Min(t.p99)), ms(slices.Max(t.p99)), ms(quantile(t.putP50, 0.5)), ms(quantile(t.putP99, 0.5)))
	}
	return nil
}
