// Command agent is the skeleton of a monitoring daemon. Its identical replicas form a secured
// cluster, divide a list of targets among themselves, keep a route to each other, and elect a
// leader that writes a report. They have no disks, and recover from crashes without an operator.
// If none survives, three must be running before a leader is elected again.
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
	a := agent{
		monitor: func(targets []Target) { log.Println("monitoring", targets) },
		route:   func(addrs map[string]string) { log.Println("routes", addrs) },
	}
	if err := node.Run(ctx, config(os.Getenv("CA_FILE"), os.Getenv("PEERS")), a.run); err != nil {
		log.Fatal(err)
	}
}

func config(caFile string, peers ...string) node.Config {
	return node.Config{
		Cluster:         "monitoring", // nodes of other applications are rejected
		Authority:       caFile,
		Join:            peers, // must list every running replica, ready or not
		BootstrapExpect: 3,
		SelfHeal:        true,
		OnStrongLoss: func(loss node.StrongLoss) {
			// The next leader writes the report again, so there is nothing else to repair.
			slog.Warn("recent reports may be lost", "cause", loss.Cause)
		},
		StrongKeyspaces: []string{"reports"},
		Logger:          slog.Default(),
	}
}

type agent struct {
	monitor func([]Target)                // replaces the targets that this replica monitors
	route   func(addrs map[string]string) // replaces this replica's routes, which are by replica name
}

func (a agent) run(ctx context.Context, n *node.Node) error {
	targetSpace, targetsErr := n.Keyspace(ctx, "targets")
	routeSpace, routesErr := n.Keyspace(ctx, "routes")
	reports, reportsErr := n.Strong(ctx, "reports")
	if err := errors.Join(targetsErr, routesErr, reportsErr); err != nil {
		return err
	}
	// An ephemeral key vanishes when its node fails.
	if _, err := routeSpace.Put(ctx, n.Name(), []byte(n.MeshAddr()), &client.PutOptions{Ephemeral: true}); err != nil {
		return err
	}
	routes := client.NewMap(routeSpace, "", nil)
	defer routes.Close()
	targets := client.NewTyped[Target](targetSpace, client.JSONCodec{}).Map("", nil)
	defer targets.Close()
	// In a group, a replica that is joining, cut off or draining owns no target.
	members := client.NewMembership(n, &client.MembershipOptions{Group: "monitors"})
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
				log.Println("reported", report)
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
		case <-routes.Changed():
			a.reconcileRoutes(routes)
		case <-targets.Changed():
			a.reconcileTargets(targets, members)
		case <-members.Changed():
			a.reconcileTargets(targets, members)
		case <-members.Done():
			return members.Err()
		case err := <-leaderDone: // ctx is done, or the job has failed permanently
			return err
		}
	}
}

// reconcileRoutes keeps the old routes while the map is stale. A replica that is cut off sees all
// others fail, and would otherwise delete every route.
func (a agent) reconcileRoutes(routes *client.Map) {
	addrs := make(map[string]string)
	for entry := range routes.Range("") {
		addrs[entry.Key] = string(entry.Value)
	}
	if _, stale := routes.Stale(); !stale { // after reading the map, never before
		a.route(addrs)
	}
}

func (a agent) reconcileTargets(targets *client.TypedMap[Target], members *client.Membership) {
	var owned []Target
	for target, err := range targets.Range("") {
		if err == nil && members.Owns(target.Key) {
			owned = append(owned, target.Value)
		}
	}
	a.monitor(owned)
}
