package clustertest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/clustertest"
)

func TestPartitionAndHeal(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(node.Config{StrongKeyspaces: []string{"jobs"}}, "a", "b", "c")
		late := c.Start(node.Config{}, "d")[0]
		put := func(at client.Cluster, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			jobs, err := at.Strong(ctx, "jobs")
			if err == nil {
				_, err = jobs.Put(ctx, "k", nil, nil)
			}
			return err
		}
		if err := put(nodes[0], time.Minute); err != nil {
			t.Fatal(err)
		}

		c.Partition([]string{"a"})
		time.Sleep(30 * time.Second)
		minority := c.Dial(nodes[0], nil)
		if err := put(minority, 5*time.Second); !errors.Is(err, client.ErrNoQuorum) {
			t.Errorf("write in the minority: got %v, want ErrNoQuorum", err)
		}
		if err := put(late, time.Minute); err != nil {
			t.Errorf("write in the majority: %v", err)
		}

		c.Heal()
		if err := put(minority, 2*time.Minute); err != nil {
			t.Errorf("write after the partition: %v", err)
		}
	})
}

func TestRealTime(t *testing.T) {
	c := clustertest.New(t)
	members, err := c.Dial(c.Start(node.Config{}, "a")[0], nil).Members(t.Context())
	if err != nil || len(members) != 1 {
		t.Errorf("got %v, %v, want one member", members, err)
	}
}

func TestRestartedServerIsServer(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(node.Config{}, "a", "b", "c")
		if err := nodes[0].Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		members, _ := c.Start(node.Config{}, "a")[0].Members(t.Context())
		if a := members[0]; !a.Self || !slices.Contains(a.Roles, "server") {
			t.Errorf("got %+v, want a server", a)
		}
	})
}
