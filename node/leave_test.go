package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// startHolders starts nodes that all replicate the keyspace ks, which has one key.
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

// tryLeave makes n leave the keyspace ks, with a timeout.
func tryLeave(t *testing.T, n *nodetest.Machine, timeout time.Duration) error {
	t.Helper()
	return n.Node.LeaveKeyspace(within(t, timeout), "ks", false)
}

// A node does not leave a keyspace while its peer is unreachable. It keeps its writes
// until the peer has acknowledged them.
func TestLeaveKeyspaceWithUnreachablePeer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b")
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		ks := open(t, nodes[0], "ks")
		mustPut(t, ks, "second", "2", &client.PutOptions{Durable: true})
		err := tryLeave(t, nodes[0], 3*time.Second)
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "b: ") {
			t.Fatalf("leave with an unreachable peer: got %v, want ErrUnavailable that names b", err)
		}
		mustPut(t, ks, "third", "3", nil) // the failed leave has changed nothing
		cluster.Net.Heal()
		if err := tryLeave(t, nodes[0], 2*time.Minute); err != nil {
			t.Fatal(err)
		}
		if holds(t, nodes[0], "ks") {
			t.Error("the node still has a replica after leaving")
		}
		for key, want := range map[string]string{"first": "1", "second": "2", "third": "3"} {
			if got := value(open(t, nodes[1], "ks"), key); got != want {
				t.Errorf("%s at the node that stays: %s, want %s", key, got, want)
			}
		}
	})
}

// Nodes that leave a keyspace at the same time do not rely on each other to keep the
// data.
func TestLeaveTogether(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b", "c")
		for i, n := range nodes {
			mustPut(t, open(t, n, "ks"), n.Name(), string(rune('0'+i)), nil)
		}
		left := make(chan error)
		for _, n := range nodes {
			go func() { left <- tryLeave(t, n, 10*time.Second) }()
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
			t.Fatal("no node has a replica any more")
		}
		for _, n := range stay { // usually one node; more if a leave timed out
			for key, want := range map[string]string{"first": "1", "a": "0", "b": "1", "c": "2"} {
				nodetest.Await(t, key+" at the node that stays", func() bool { return value(open(t, n, "ks"), key) == want })
			}
		}
	})
}

// leaveRefused reports whether a node refused to leave, because its peers are
// unreachable or because it does not know yet which of them replicate the keyspace.
func leaveRefused(err error) bool {
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrJoining)
}

// A node does not leave the cluster while it has writes that no other node has.
func TestLeaveClusterWithUnreachablePeer(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b")
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		ks := open(t, nodes[0], "ks")
		mustPut(t, ks, "second", "2", nil)
		// The error must not be a timeout, which the API would report as an unknown
		// outcome.
		if err := nodes[0].Node.Leave(t.Context()); !leaveRefused(err) || errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Leave = %v, want a refusal", err)
		}
		mustPut(t, ks, "third", "3", nil) // the failed leave has changed nothing
		cluster.Net.Heal()
		nodetest.Await(t, "a has left", func() bool {
			err := nodes[0].Node.Leave(t.Context())
			if err != nil && !leaveRefused(err) {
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

// All nodes of a cluster can leave at the same time. A node can also leave right after
// its start.
func TestLeaveClusterTogether(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startHolders(t, cluster, "a", "b", "c")
		left := make(chan error)
		for _, n := range nodes {
			go func() {
				err := n.Node.Leave(t.Context())
				for leaveRefused(err) { // the handoff timed out while waiting for the other nodes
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
