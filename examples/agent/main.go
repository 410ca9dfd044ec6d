// Command agent is the skeleton of a monitoring daemon. Its identical replicas form a secured
// cluster, divide a list of targets among themselves, and elect a leader that writes a report.
//
// Create a CA with "meshkv ca init", and start three or more replicas with CA_FILE set to its
// authority.pem, and PEERS to NAME:7950, where the DNS name resolves to all of them.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// A Target is an address to monitor. Any node can add one to the keyspace "targets".
type Target struct{ Addr string }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	a := agent{monitor: func(targets []Target) { log.Println("monitoring", targets) }}
	if err := node.Run(ctx, config(os.Getenv("CA_FILE"), os.Getenv("PEERS")), a.run); err != nil {
		log.Fatal(err)
	}
}

func config(caFile string, peers ...string) node.Config {
	return node.Config{Authority: caFile, Join: peers, BootstrapExpect: 3, StrongKeyspaces: []string{"reports"}, Logger: slog.Default()}
}

type agent struct {
	monitor func([]Target) // replaces the targets that this replica monitors
}

func (a agent) run(ctx context.Context, n *node.Node) error {
	ks, ksErr := n.Keyspace(ctx, "targets")
	reports, reportsErr := n.Strong(ctx, "reports")
	if err := errors.Join(ksErr, reportsErr); err != nil {
		return err
	}
	targets := client.NewTyped[Target](ks, client.JSONCodec{}).Map("", nil)
	defer targets.Close()
	members := client.NewMembership(n, nil)
	defer members.Close()

	leaderDone := make(chan error, 1)
	go func() {
		leaderDone <- client.RunAsLeader(ctx, reports, "reporter", nil, func(ctx context.Context, token client.FencingToken) error {
			fenced := &client.PutOptions{Guard: client.LockToken{Lock: "reporter", Token: token}}
			for {
				report := fmt.Sprintf("%s: %d targets, %d agents", n.Name(), targets.Len(), len(members.Live()))
				if _, err := reports.Put(ctx, "latest", []byte(report), fenced); err != nil {
					return err // after an outage, RunAsLeader campaigns again
				}
				select {
				case <-time.After(10 * time.Second):
				case <-ctx.Done():
					return nil
				}
			}
		})
	}()

	for {
		select {
		case <-targets.Changed():
		case <-members.Changed():
		case err := <-leaderDone: // ctx is done, or the job has failed permanently
			return err
		}
		var owned []Target
		for target, err := range targets.Range("") {
			if err == nil && members.Owns(target.Key) {
				owned = append(owned, target.Value)
			}
		}
		a.monitor(owned)
	}
}
