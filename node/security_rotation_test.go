package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A workload continuously writes and reads through up to five clients, and fails the
// test on any error.
type workload struct {
	ops  [5]atomic.Int64
	work sync.WaitGroup
}

func (b *workload) start(t *testing.T, i int, c *client.Client) {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(func() { cancel(); b.work.Wait() })
	b.work.Go(func() {
		for k := 0; ctx.Err() == nil; k++ {
			for _, name := range []string{"net", "ids"} {
				ks, err := c.Keyspace(t.Context(), name)
				key := fmt.Sprintf("%d/%d", i, k%100)
				if err == nil {
					_, err = ks.Put(ctx, key, []byte("v"), nil)
				}
				if err == nil {
					_, err = ks.Get(ctx, key, nil)
				}
				if ctx.Err() == nil && err != nil {
					t.Errorf("client %d, operation %d in %s: %v", i, k, name, err)
					return
				}
			}
			b.ops[i].Add(1)
			time.Sleep(20 * time.Millisecond)
		}
	})
}

// awaitProgress waits until each client has completed more additional iterations.
func (b *workload) awaitProgress(t *testing.T, more int64) {
	t.Helper()
	var from [len(b.ops)]int64
	for i := range b.ops {
		from[i] = b.ops[i].Load()
	}
	for i := range b.ops {
		nodetest.Await(t, fmt.Sprintf("client %d makes progress", i), func() bool { return b.ops[i].Load() >= from[i]+more })
	}
}

// The CA of five nodes is rotated while clients write and read. A sixth node is down
// during the rotation.
func TestCARotation(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := []*nodetest.Machine{cluster.Start(node.Config{Name: "s1", Init: true})}
		servers, members := []string{nodes[0].JoinAddr(true)}, []string{nodes[0].JoinAddr(false)}
		for _, name := range []string{"s2", "s3"} {
			nodes = append(nodes, cluster.Start(node.Config{Name: name, Join: servers}))
		}
		for _, name := range []string{"m1", "m2"} {
			nodes = append(nodes, cluster.Start(node.Config{Name: name, Join: members}))
		}
		m3 := cluster.Start(node.Config{Name: "m3", Join: members})
		mustPut(t, open(t, m3, "net"), "before", "1", nil)
		nodetest.Await(t, "s1 has the write of m3", func() bool { return has(t, nodes[0], "before") })
		m3.Stop()

		operator := socketClient(t, nodes[1])
		nodetest.Await(t, "the strong keyspace exists", func() bool {
			err := operator.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "ids", Mode: string(client.ModeStrong), Voters: 3})
			return err == nil || errors.Is(err, client.ErrConflict)
		})
		web, err := operator.ChangeAccess(t.Context(), "web", client.AccessChange{Read: []string{"net", "ids"}, Write: []string{"net", "ids"}, Token: true})
		if err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second) // the access token reaches all nodes
		var work workload
		for i, n := range nodes {
			c := n.Client(&client.DialOptions{AccessToken: web.Token})
			nodetest.Await(t, n.Name()+" serves", func() bool {
				for _, name := range []string{"net", "ids"} {
					ks, err := c.Keyspace(t.Context(), name)
					if err == nil {
						_, err = ks.Put(t.Context(), "first", []byte("v"), nil)
					}
					if err != nil {
						return false
					}
				}
				return true
			})
			work.start(t, i, c)
		}

		if err := operator.FinishAuthority(t.Context()); !errors.Is(err, client.ErrConflict) {
			t.Errorf("finish without a rotation: got %v, want ErrConflict", err)
		}
		if err := operator.RenewAuthority(t.Context()); err != nil {
			t.Fatal(err)
		}
		work.awaitProgress(t, 20)
		nodetest.Await(t, "all nodes have certificates from the new CA", func() bool {
			err := operator.FinishAuthority(t.Context())
			if err != nil && !errors.Is(err, client.ErrConflict) {
				t.Fatal(err)
			}
			return err == nil
		})
		work.awaitProgress(t, 50)

		// The old access token still works for new connections, but an old join token
		// is rejected.
		for _, n := range nodes {
			c := n.Client(&client.DialOptions{AccessToken: web.Token})
			if ks, err := c.Keyspace(t.Context(), "net"); err != nil {
				t.Error(err)
			} else if _, err := ks.Get(t.Context(), "before", nil); err != nil {
				t.Errorf("a new connection with %s: %v", n.Name(), err)
			}
		}
		if err := cluster.NewMachine(node.Config{Name: "m4", Join: members}).TryStart(); !errors.Is(err, node.ErrNotAdmitted) {
			t.Errorf("start with a join token of the previous CA: got %v, want ErrNotAdmitted", err)
		}

		// The node that was down enrolls again and keeps its data.
		m3.Config.Join = []string{nodes[2].JoinAddr(false)}
		m3.Start()
		mustPut(t, open(t, m3, "net"), "after", "1", nil)
		nodetest.Await(t, "m3 replicates again and has its old data", func() bool { return has(t, nodes[0], "after") && has(t, m3, "before") })
	})
}
