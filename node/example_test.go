package node_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// Run an in-memory node, write a key and read it back.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := node.Config{Name: "host-1", Bind: "127.0.0.1:0"}
	err := node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
		peers, err := n.Keyspace(ctx, "peers") // created on first use
		if err != nil {
			return err
		}
		if _, err := peers.Put(ctx, "host-1", []byte("10.0.0.1"), nil); err != nil {
			return err
		}
		entry, err := peers.Get(ctx, "host-1", nil)
		if err != nil {
			return err
		}
		fmt.Printf("%s is at %s\n", entry.Key, entry.Value)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: host-1 is at 10.0.0.1
}

// Run a cluster of three nodes in one process. In production, each node runs in its own
// process, with a DataDir and a fixed address.
func Example_cluster() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	var seeds []string
	var replicas []client.Keyspace
	for _, name := range []string{"host-1", "host-2", "host-3"} {
		n, err := node.Start(ctx, node.Config{Name: name, Bind: "127.0.0.1:0", HTTP: "off", Join: seeds})
		if err != nil {
			log.Fatal(err)
		}
		defer n.Stop(ctx)
		if err := n.WaitReady(ctx); err != nil {
			log.Fatal(err)
		}
		ks, err := n.Keyspace(ctx, "config")
		if err != nil {
			log.Fatal(err)
		}
		seeds, replicas = append(seeds, n.MeshAddr()), append(replicas, ks)
	}

	version, err := replicas[0].Put(ctx, "mtu", []byte("1450"), nil)
	if err != nil {
		log.Fatal(err)
	}
	// Replication is asynchronous. After makes the read wait until host-3 has the write.
	entry, err := replicas[2].Get(ctx, "mtu", &client.GetOptions{After: version.Token()})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("host-3 reads %s\n", entry.Value)
	// Output: host-3 reads 1450
}

// With a data directory, a node keeps its data and its name across restarts.
func Example_dataDir() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "meshkv-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	for range 2 {
		n, err := node.Start(ctx, node.Config{Name: "host-1", DataDir: dir, Bind: "127.0.0.1:0", HTTP: "off"})
		if err != nil {
			log.Fatal(err)
		}
		stats, err := n.Keyspace(ctx, "stats")
		if err != nil {
			log.Fatal(err)
		}
		starts := client.CounterOf(stats, "starts")
		if _, err := starts.Add(ctx, 1); err != nil {
			log.Fatal(err)
		}
		count, err := starts.Value(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("start", count)
		if err := n.Stop(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// start 1
	// start 2
}

// Strong keyspaces need servers. For fault tolerance, start three servers that have the same
// three names in BootstrapServers, and each other's addresses in Join.
func Example_server() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	n, err := node.Start(ctx, node.Config{
		Name: "host-1", Bind: "127.0.0.1:0", HTTP: "off",
		Server: true, BootstrapServers: []string{"host-1"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)

	if err := n.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "jobs", Mode: client.StrongMode}); err != nil {
		log.Fatal(err)
	}
	jobs, err := n.Strong(ctx, "jobs")
	if err != nil {
		log.Fatal(err)
	}
	held, err := jobs.Lock(ctx, "nightly", nil)
	if err != nil {
		log.Fatal(err)
	}
	// Do the work here, and abort it if held.Lost() is closed.
	fmt.Println("fencing token", held.Token())
	if err := held.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: fencing token 1
}

// Back up one cluster, and restore the backup into another.
func ExampleNode_Backup() {
	ctx := context.Background()
	source, err := node.Start(ctx, node.Config{Name: "source", Bind: "127.0.0.1:0", HTTP: "off"})
	if err != nil {
		log.Fatal(err)
	}
	defer source.Stop(ctx)
	target, err := node.Start(ctx, node.Config{Name: "target", Bind: "127.0.0.1:0", HTTP: "off"})
	if err != nil {
		log.Fatal(err)
	}
	defer target.Stop(ctx)
	ks, err := source.Keyspace(ctx, "config")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := ks.Put(ctx, "mtu", []byte("1450"), nil); err != nil {
		log.Fatal(err)
	}

	var file bytes.Buffer // or an *os.File
	if _, err := source.Backup(ctx, &file, nil); err != nil {
		log.Fatal(err)
	}
	report, err := target.Restore(ctx, &file, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("keys restored:", report.Keys)
	// Output: keys restored: 1
}

// Run one of several identical replicas without disks, which recover from any crash by themselves.
func Example_replicas() {
	cfg := node.Config{
		Cluster:         "billing",                  // nodes of other applications are rejected
		Authority:       "/secret/authority.pem",    // from "meshkv ca init"
		Join:            []string{"app-peers:7950"}, // resolves to every replica, ready or not
		BootstrapExpect: 3,
		SelfHeal:        true,
		OnStrongLoss: func(loss node.StrongLoss) {
			log.Printf("strong writes may be lost: %s", loss.Cause)
		},
	}
	err := node.Run(context.Background(), cfg, func(ctx context.Context, n *node.Node) error {
		return n.WaitReady(ctx)
	})
	if err != nil {
		log.Fatal(err)
	}
}
