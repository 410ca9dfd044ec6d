package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/nodetest"
	"github.com/meshkv/meshkv/node"
)

// startHolders starts nodes that all hold the keyspace ks, with one key.
func startHolders(t *testing.T, cluster *nodetest.Cluster, names ...string) []*nodetest.Machine {
	t.Helper()
	var nodes []*nodetest.Machine
	for i, name := range names {
		cfg := node.Config{Name: name}
		if i > 0 {
			cfg.Join = []string{nodes[0].Node.MeshAddr()}
		}
		nodes = append(nodes, cluster.Start(cfg))
	}
	mustPut(t, open(t, nodes[0], "ks"), "first", "1", nil)
	nodetest.AwaitConverged(t, "ks", nodes...)
	return nodes
}

// leaves tries to leave for a moment.
func leaves(t *testing.T, n *nodetest.Machine, within time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	return n.Node.LeaveKeyspace(ctx, "ks", false)
}

// Silence is no agreement: what only this node has stays until another one says that it has it.
func TestLeaveToTheSilent(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b")
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		ks := open(t, nodes[0], "ks")
		mustPut(t, ks, "second", "2", &client.PutOptions{Durable: true})
		err := leaves(t, nodes[0], 3*time.Second)
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "b: ") {
			t.Fatalf("left to a node that cannot be reached: %v", err)
		}
		mustPut(t, ks, "third", "3", nil) // nothing has changed
		cluster.Net.Heal()
		if err := leaves(t, nodes[0], 2*time.Minute); err != nil {
			t.Fatal(err)
		}
		if holds(t, nodes[0], "ks") {
			t.Error("still held")
		}
		for key, want := range map[string]string{"first": "1", "second": "2", "third": "3"} {
			if got := value(open(t, nodes[1], "ks"), key); got != want {
				t.Errorf("%s at the node that stays: %s, want %s", key, got, want)
			}
		}
	})
}

// Nodes that leave at the same moment do not take one another for the one that stays.
func TestLeaveTogether(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b", "c")
		for i, n := range nodes {
			mustPut(t, open(t, n, "ks"), n.Name(), string(rune('0'+i)), nil)
		}
		left := make(chan error)
		for _, n := range nodes {
			go func() { left <- leaves(t, n, 10*time.Second) }()
		}
		for range nodes {
			if err := <-left; err != nil && !errors.Is(err, client.ErrUnavailable) {
				t.Error(err)
			}
		}
		var stay []*nodetest.Machine
		for _, n := range nodes {
			if holds(t, n, "ks") {
				stay = append(stay, n)
			}
		}
		if len(stay) == 0 {
			t.Fatal("nobody holds the keyspace")
		}
		for _, n := range stay { // one, unless time was short
			for key, want := range map[string]string{"first": "1", "a": "0", "b": "1", "c": "2"} {
				nodetest.Await(t, key+" at the node that stays", func() bool { return value(open(t, n, "ks"), key) == want })
			}
		}
	})
}

// stays says that a node has refused to leave, because the others are silent or, if the silence began early,
// because it has not heard which of them hold the keyspace.
func stays(err error) bool {
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrJoining)
}

// A node does not leave the cluster with what nobody else has.
func TestLeaveClusterToTheSilent(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b")
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		ks := open(t, nodes[0], "ks")
		mustPut(t, ks, "second", "2", nil)
		// Nor does it say that it ran out of time: the API would make of it that it may have left.
		if err := nodes[0].Node.Leave(t.Context()); !stays(err) || errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("left: %v", err)
		}
		mustPut(t, ks, "third", "3", nil) // nothing has changed
		cluster.Net.Heal()
		nodetest.Await(t, "it leaves", func() bool {
			err := nodes[0].Node.Leave(t.Context())
			if err != nil && !stays(err) {
				t.Fatal(err)
			}
			return err == nil
		})
		for key, want := range map[string]string{"second": "2", "third": "3"} {
			if got := value(open(t, nodes[1], "ks"), key); got != want {
				t.Errorf("%s at the node that stays: %s, want %s", key, got, want)
			}
		}
	})
}

// All nodes of a cluster can leave, also at the same moment, and as soon as they have started.
func TestLeaveClusterTogether(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b", "c")
		left := make(chan error)
		for _, n := range nodes {
			go func() {
				err := n.Node.Leave(t.Context())
				for stays(err) { // it had to wait for the others for too long
					time.Sleep(10 * time.Millisecond)
					err = n.Node.Leave(t.Context())
				}
				left <- err
			}()
		}
		for range nodes {
			if err := <-left; err != nil {
				t.Error(err)
			}
		}
		n := startInMemory(cluster, node.Config{Name: "d"})
		if err := n.Node.Leave(t.Context()); err != nil {
			t.Errorf("right after the start: %v", err)
		}
	})
}
