package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// The helpers in this file are for white-box tests that access the fields of a running
// node. Those tests cannot use package nodetest, which imports this package. All other
// tests of whole nodes belong in package node_test.

// inBubble runs test in a synctest bubble, with virtual time and an empty simulated
// network.
func inBubble(t *testing.T, test func(t *testing.T, network *testnet.Network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := testnet.New(1)
		network.SetDelay(testnet.Route{}, 100*time.Microsecond)
		// memberlist's goroutines exit only when their timeouts expire.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, network)
	})
}

// onNetwork returns cfg, changed to use the simulated host that is named cfg.Name.
func onNetwork(t *testing.T, network *testnet.Network, cfg Config) Config {
	host := network.Host(cfg.Name)
	cfg.Network, cfg.Listen = host, host.ListenTCP
	cfg.Fsync = func(*os.File) error { return nil }
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	return cfg
}

// started starts a node, and stops it when the test ends.
func started(t *testing.T, network *testnet.Network, cfg Config) *Node {
	t.Helper()
	n, err := Start(t.Context(), onNetwork(t, network, cfg))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err := n.Stop(ctx); err != nil {
			t.Error(err)
		}
	})
	return n
}

// startedAll starts one node for each configuration. They are named n0, n1, ..., and all join n0.
func startedAll(t *testing.T, network *testnet.Network, configs ...Config) (nodes []*Node) {
	t.Helper()
	for i, cfg := range configs {
		cfg.Name = fmt.Sprint("n", i)
		if i > 0 {
			cfg.Join = []string{nodes[0].MeshAddr()}
		}
		nodes = append(nodes, started(t, network, cfg))
	}
	return nodes
}

func open(t *testing.T, n *Node, name string) client.Keyspace {
	t.Helper()
	ks, err := n.Keyspace(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

// createStrong creates a strong keyspace with one voter.
func createStrong(t *testing.T, n *Node, name string) {
	t.Helper()
	if err := n.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: name, Mode: "strong", Voters: 1}); err != nil {
		t.Fatal(err)
	}
}

// await advances virtual time until cond holds, for at most 30 seconds.
func await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for synctest.Wait(); !cond(); synctest.Wait() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(5 * time.Millisecond)
	}
}
