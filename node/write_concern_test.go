package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// joined waits until each of the nodes knows that exactly these nodes replicate the
// keyspace.
func joined(t *testing.T, name string, all ...*nodetest.Machine) {
	t.Helper()
	for _, n := range all {
		ks := open(t, n, name)
		nodetest.Await(t, n.Name()+" knows all members", func() bool {
			info, err := ks.Info(t.Context())
			return err == nil && len(info.Members) == len(all)
		})
	}
}

// A write returns only once the requested number of replicas have it. A stopped replica
// still counts toward that number, and a write that misses it is not rolled back.
func TestWriteConcern(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := startNodes(cluster, 3)
		ks := open(t, all[0], "net")
		joined(t, "net", all...)
		for _, o := range []client.PutOptions{
			{Acks: client.AcksLocal}, {Acks: 1, Durable: true}, {Acks: 2}, {Acks: client.AcksQuorum, Durable: true},
			{Acks: client.AcksAll}, {Acks: client.AcksAll, Durable: true}, {Acks: 3, Durable: true},
		} {
			key := o.Acks.String()
			if _, err := ks.Put(within(t, 10*time.Second), key, []byte(key), &o); err != nil {
				t.Errorf("acks=%s durable=%v: %v", o.Acks, o.Durable, err)
			}
			if need := o.Acks.Need(3); need == 3 { // all replicas must have it already
				for _, n := range all {
					if got := value(open(t, n, "net"), key); got != key {
						t.Errorf("acks=%s: %s returns %q", o.Acks, n.Name(), got)
					}
				}
			}
		}
		if d, err := ks.Delete(within(t, 10*time.Second), "all", &client.DeleteOptions{Acks: client.AcksAll, Durable: true}); err != nil || !d.Deleted {
			t.Errorf("delete: %+v, %v", d, err)
		}
		if got := value(open(t, all[2], "net"), "all"); got != "error: not found" {
			t.Errorf("after a delete that all replicas acknowledged, Get returns %q", got)
		}
		if _, err := ks.Put(within(t, time.Second), "many", nil, &client.PutOptions{Acks: 4}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("4 of 3 members: %v", err)
		}
		if got := value(ks, "many"); got != "error: not found" {
			t.Errorf("the rejected write was applied: %q", got)
		}

		// A stopped replica still counts, so a quorum can be reached but "all" cannot.
		all[2].Stop()
		if _, err := ks.Put(within(t, 10*time.Second), "two", []byte("2"), &client.PutOptions{Acks: client.AcksQuorum, Durable: true}); err != nil {
			t.Errorf("acks=quorum with 2 of 3 replicas: %v", err)
		}
		v, err := ks.Put(within(t, 300*time.Millisecond), "all", []byte("all"), &client.PutOptions{Acks: client.AcksAll})
		var c *client.WriteConcernError
		if !errors.As(err, &c) || !errors.Is(err, client.ErrWriteConcern) || c.Acked != 2 || c.Want != 3 || v.IsZero() {
			t.Errorf("acks=all with 2 of 3 replicas: version %v, %v", v, err)
		}
		if got := value(open(t, all[1], "net"), "all"); got != "all" {
			t.Errorf("a write that missed its write concern was rolled back: %q", got)
		}
		all[1].Stop()
		if _, err := ks.Put(within(t, 300*time.Millisecond), "alone", nil, &client.PutOptions{Acks: client.AcksQuorum}); !errors.As(err, &c) || c.Acked != 1 || c.Want != 2 {
			t.Errorf("acks=quorum with 1 of 3 replicas: %v", err)
		}
	})
}

// A node that restarts with an empty disk counts as exactly one replica, even while it
// changes from its old incarnation to the new one.
func TestWriteConcernCountsRestarts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := startNodes(cluster, 3)
		ks := open(t, all[0], "net")
		joined(t, "net", all...)
		if _, err := ks.Put(within(t, 10*time.Second), "a", nil, &client.PutOptions{Acks: 3}); err != nil {
			t.Fatal(err)
		}
		all[2].Stop()
		all[2].Disk.Wipe()
		all[2].Start()
		if _, err := ks.Put(within(t, 20*time.Second), "b", nil, &client.PutOptions{Acks: client.AcksAll, Durable: true}); err != nil {
			t.Fatalf("acks=all after one replica was wiped: %v", err)
		}
		if _, err := open(t, all[2], "net").Put(within(t, 20*time.Second), "c", nil, &client.PutOptions{Acks: client.AcksAll, Durable: true}); err != nil {
			t.Fatalf("acks=all at the wiped replica: %v", err)
		}
	})
}

// A node without a disk never counts toward a durable write concern.
func TestWriteConcernInMemory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		ks := open(t, a, "net")
		joined(t, "net", a, b)
		if _, err := ks.Put(within(t, 20*time.Second), "k", nil, &client.PutOptions{Acks: client.AcksAll}); err != nil {
			t.Fatal(err)
		}
		var c *client.WriteConcernError
		if _, err := ks.Put(within(t, 500*time.Millisecond), "k", nil, &client.PutOptions{Acks: client.AcksAll, Durable: true}); !errors.As(err, &c) || c.Acked != 1 || c.Want != 2 {
			t.Errorf("durable write with an in-memory replica: %v", err)
		}
	})
}

// Only replicas count toward the write concern of a forwarded write; the forwarding
// node does not.
func TestForwardedWriteConcern(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"other"}})
		mustPut(t, open(t, a, "net"), "k", "v", nil)
		joined(t, "net", a, b)
		ks := open(t, out, "net")
		nodetest.Await(t, "members are known", func() bool { return value(ks, "k") == "v" })
		if _, err := ks.Put(within(t, 20*time.Second), "all", nil, &client.PutOptions{Acks: client.AcksAll}); err != nil {
			t.Errorf("all: %v", err)
		}
		if _, err := ks.Put(within(t, 5*time.Second), "three", nil, &client.PutOptions{Acks: 3}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("3 of 2 members: %v", err)
		}
		b.Stop()
		var c *client.WriteConcernError
		if _, err := ks.Put(within(t, 2*time.Second), "k", nil, &client.PutOptions{Acks: client.AcksAll}); !errors.As(err, &c) || c.Acked != 1 || c.Want != 2 {
			t.Errorf("acks=all with 1 of 2 replicas: %v", err)
		}
	})
}
