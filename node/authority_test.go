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
	"github.com/meshkv/meshkv/internal/nodetest"
	"github.com/meshkv/meshkv/node"
)

// busy writes and reads through every node until the test has seen enough.
type busy struct {
	ops  [5]atomic.Int64
	work sync.WaitGroup
}

func (b *busy) begin(t *testing.T, i int, c *client.Client) {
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

// goOn waits until each client has done some more.
func (b *busy) goOn(t *testing.T, more int64) {
	t.Helper()
	var from [len(b.ops)]int64
	for i := range b.ops {
		from[i] = b.ops[i].Load()
	}
	for i := range b.ops {
		nodetest.Await(t, fmt.Sprintf("client %d goes on", i), func() bool { return b.ops[i].Load() >= from[i]+more })
	}
}

// TestAuthorityIsReplaced replaces the authority of five nodes while clients write and read. A sixth one is away meanwhile.
func TestAuthorityIsReplaced(t *testing.T) {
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
		nodetest.Await(t, "the others have it", func() bool { return has(t, nodes[0], "before") })
		m3.Stop()

		operator := socketClient(t, nodes[1])
		nodetest.Await(t, "the strong keyspace is there", func() bool {
			err := operator.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "ids", Mode: string(client.ModeStrong), Voters: 3})
			return err == nil || errors.Is(err, client.ErrConflict)
		})
		web, err := operator.ChangeAccess(t.Context(), "web", client.AccessChange{Read: []string{"net", "ids"}, Write: []string{"net", "ids"}, Token: true})
		if err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second) // the access token reaches all nodes
		var work busy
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
			work.begin(t, i, c)
		}

		if err := operator.FinishAuthority(t.Context()); !errors.Is(err, client.ErrConflict) {
			t.Errorf("nothing to finish: got %v, want ErrConflict", err)
		}
		if err := operator.RenewAuthority(t.Context()); err != nil {
			t.Fatal(err)
		}
		work.goOn(t, 20)
		nodetest.Await(t, "all have certificates of the new authority", func() bool {
			err := operator.FinishAuthority(t.Context())
			if err != nil && !errors.Is(err, client.ErrConflict) {
				t.Fatal(err)
			}
			return err == nil
		})
		work.goOn(t, 50)

		// The old access token is good for new connections, and a join token from before lets nobody in.
		for _, n := range nodes {
			c := n.Client(&client.DialOptions{AccessToken: web.Token})
			if ks, err := c.Keyspace(t.Context(), "net"); err != nil {
				t.Error(err)
			} else if _, err := ks.Get(t.Context(), "before", nil); err != nil {
				t.Errorf("a new connection with %s: %v", n.Name(), err)
			}
		}
		if err := cluster.NewMachine(node.Config{Name: "m4", Join: members}).TryStart(); !errors.Is(err, node.ErrNotAdmitted) {
			t.Errorf("with a join token of the former authority: got %v", err)
		}

		// Who was away joins again, with its data.
		m3.Config.Join = []string{nodes[2].JoinAddr(false)}
		m3.Start()
		mustPut(t, open(t, m3, "net"), "after", "1", nil)
		nodetest.Await(t, "what it writes reaches the others", func() bool { return has(t, nodes[0], "after") && has(t, m3, "before") })
	})
}
