package node_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A pod is a replica of a deployment under node.Run.
type pod struct {
	*node.Node
	terminate func()       // like SIGTERM
	wait      func() error // returns the result of Run
}

// run starts a replica for each name, with the metadata version.
func (d *deployment) run(t *testing.T, version string, names ...string) (pods []pod) {
	for _, name := range names {
		m := d.add(name)
		m.Config.Meta = map[string]string{"version": version}
		if d.disks {
			m.Config.Durability, m.Config.DataDir, m.Config.HandOver = node.DurabilityAsync, m.Disk.Dir, true
		}
		ctx, terminate := context.WithCancel(t.Context())
		started, exited := make(chan *node.Node, 1), make(chan error, 1)
		go func() {
			err := node.Run(ctx, m.Config, func(ctx context.Context, n *node.Node) error {
				started <- n
				<-ctx.Done()
				return nil
			})
			close(started)
			d.unlist(m)
			exited <- err
		}()
		p := pod{<-started, terminate, sync.OnceValue(func() error { return <-exited })}
		if p.Node == nil {
			t.Fatal(p.wait())
		}
		t.Cleanup(func() { p.wait() })
		pods = append(pods, p)
	}
	return pods
}

// runReady is like run, and waits until the keyspace "jobs" has the key "k".
func (d *deployment) runReady(t *testing.T, names ...string) []pod {
	pods := d.run(t, "1", names...)
	for _, p := range pods {
		if err := p.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	mustPut(t, openStrong(t, pods[0].Node, "jobs"), "k", "v", nil)
	nodetest.Settle(2 * time.Second)
	return pods
}

func TestAllReplicasHandOverToSlowSuccessors(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		old := d.runReady(t, "a1", "a2", "a3")
		c.Net.SetDelay(testnet.Route{}, 20*time.Millisecond)
		began := time.Now()
		for _, p := range old {
			p.terminate()
		}
		time.Sleep(time.Second)
		fresh := d.run(t, "2", "b1", "b2", "b3")
		for _, p := range old {
			if err := p.wait(); err != nil {
				t.Errorf("%s: %v", p.Name(), err)
			}
		}
		t.Logf("handed over in %v", time.Since(began))
		awaitValue(t, openStrong(t, fresh[0].Node, "jobs"), "k", "v")
	})
}

func TestAllReplicasStopAndStartAgain(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		lock := func(p pod) client.FencingToken {
			return must(openStrong(t, p.Node, "jobs").Lock(t.Context(), "leader", nil)).Token()
		}
		old := d.runReady(t, "a1", "a2", "a3")
		before, began := lock(old[0]), time.Now()
		for _, p := range old {
			p.terminate()
		}
		if err := errors.Join(old[0].wait(), old[1].wait(), old[2].wait()); !errors.Is(err, node.ErrHandover) {
			t.Errorf("got %v, want ErrHandover", err)
		}
		took := time.Since(began)
		if t.Logf("stopped in %v", took); took > 10*time.Second {
			t.Error("want a stop before Docker would kill the replicas")
		}
		if after := lock(d.runReady(t, "b1", "b2", "b3")[0]); after <= before {
			t.Errorf("the fencing token went from %d to %d", before, after)
		}
	})
}

func TestCutOffReplicaReportsLostWrites(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		p := newDeployment(t, c).runReady(t, "a", "b", "c")[2]
		data := openAt(t, p.Node, "data")
		nodetest.Settle(time.Second)
		c.Net.Isolate("c")
		nodetest.Settle(20 * time.Second)
		mustPut(t, data, "k", "v", nil)
		began := time.Now()
		p.terminate()
		err := p.wait()
		if t.Logf("after %v: %v", time.Since(began), err); !errors.Is(err, node.ErrHandover) || !strings.Contains(err.Error(), "keyspace data") {
			t.Error("want ErrHandover for the keyspace data")
		}
	})
}

func TestReplicaLeavesMembershipBeforeHandover(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		pods := d.runReady(t, "a", "b", "c")
		c.Net.SetDelay(testnet.Route{}, 40*time.Millisecond)
		events := make(chan client.MemberEvent, 16)
		members := client.NewMembership(pods[0].Node, &client.MembershipOptions{
			Filter:  func(m client.Member) bool { return m.Name == "c" },
			OnEvent: func(ev client.MemberEvent) { events <- ev },
		})
		defer members.Close()
		expect := func(kind client.MemberEventType, version string) {
			t.Helper()
			if ev := <-events; ev.Type != kind || ev.Member.Meta["version"] != version {
				t.Fatalf("got %+v, want a %s of version %s", ev, kind, version)
			}
		}
		expect(client.MemberEventJoin, "1")
		began := time.Now()
		pods[2].terminate()
		if expect(client.MemberEventLeave, "1"); time.Since(began) > 500*time.Millisecond {
			t.Errorf("the leave was reported after %v", time.Since(began))
		}
		if err := pods[2].wait(); err != nil {
			t.Fatal(err)
		}
		d.run(t, "2", "c")
		expect(client.MemberEventJoin, "2")
	})
}

func TestRolloutWithDisksWaitsForStoppedVoter(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		start := func(name string) *nodetest.Machine {
			m := d.add(name)
			m.Config.Durability, m.Config.DataDir = node.DurabilityAsync, m.Disk.Dir
			m.Start()
			return m
		}
		old := []*nodetest.Machine{start("a1"), start("a2"), start("a3")}
		nodetest.AwaitReady(t, old...)
		nodetest.AwaitReady(t, append(old, start("b1"))...)
		old[0].Stop()
		d.unlist(old[0])
		next := start("b2")
		nodetest.Settle(30 * time.Second)
		requireWaiting(t, "voter a1 is down", next)
		if err := next.Node.ForceLeave(t.Context(), "a1"); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "b2 is ready", func() bool { return len(next.Node.NotReady()) == 0 })
	})
}
