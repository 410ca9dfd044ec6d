package clustertest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/clustertest"
)

// expectMember checks the status of a member at n.
func expectMember(t *testing.T, n *node.Node, name string, want client.MemberStatus) {
	t.Helper()
	members, err := n.Members(t.Context())
	if !slices.ContainsFunc(members, func(m client.Member) bool { return m.Name == name && m.Status == want }) {
		t.Errorf("got %+v, %v, want %s to be %s", members, err, name, want)
	}
}

func TestCrashAndPause(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		cfg := node.Config{LeaveOnStop: true}
		nodes := c.Start(cfg, "a", "b", "c", "d", "e")
		c.Crash("d")
		c.Pause("e")
		time.Sleep(20 * time.Second)
		expectMember(t, nodes[0], "d", client.MemberFailed)
		expectMember(t, nodes[0], "e", client.MemberFailed)

		c.Resume("e")
		if addr := c.Start(cfg, "d")[0].MeshAddr(); addr != nodes[3].MeshAddr() {
			t.Errorf("d has moved to %s", addr)
		}
		time.Sleep(20 * time.Second)
		expectMember(t, nodes[0], "d", client.MemberAlive)
		expectMember(t, nodes[0], "e", client.MemberAlive)

		c.Terminate("d")
		time.Sleep(20 * time.Second)
		expectMember(t, nodes[0], "d", client.MemberLeft)
		c.Pause("a") // must not block the cleanup
	})
}

func TestReplicas(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		cfg := node.Config{Cluster: "app", Authority: c.NewAuthority(), BootstrapExpect: 3}
		ready := make(chan *node.Node, 3)
		start := func(name string) <-chan error {
			cfg.Name = name
			return c.StartReplica(cfg, func(ctx context.Context, cfg node.Config) error {
				return node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
					if err := n.WaitReady(ctx); err != nil {
						return err
					}
					ready <- n
					<-ctx.Done()
					return nil
				})
			})
		}
		awaitReady := func() *node.Node {
			t.Helper()
			select {
			case n := <-ready:
				return n
			case <-time.After(time.Minute):
				t.Fatal("no further replica is ready")
				return nil
			}
		}

		// Neither replica may stay in DNS, where its address would block the bootstrap.
		start("crashed")
		stopped := start("stopped")
		time.Sleep(time.Second)
		c.Crash("crashed")
		c.Terminate("stopped")
		<-stopped

		const lag = 20 * time.Second
		c.SetDNSLag(lag)
		began := time.Now()
		exited := start("a")
		start("b")
		start("c")
		for range 3 {
			awaitReady()
		}
		if took := time.Since(began); took < lag {
			t.Errorf("the replicas were ready after %v, before DNS listed them", took)
		}

		c.SetDNSLag(0)
		c.Crash("b")
		start("b")
		b := awaitReady()
		start("d")
		awaitReady()
		c.Terminate("a")
		if err := <-exited; err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Second)
		expectMember(t, b, "a", client.MemberLeft)
	})
}
