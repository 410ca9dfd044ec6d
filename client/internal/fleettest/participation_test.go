package fleettest

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var workers = &client.MembershipOptions{Group: "workers"}

// A statelessNode answers like a node of version 0.5: without Member.Participation, and with
// watches that, once they have caught up, are stale only while the node is not ready.
type statelessNode struct {
	entryPoint
	machine *nodetest.Machine
}

type lateKeyspace struct {
	client.Keyspace
	node *node.Node
}

type lateWatch struct {
	client.Watch
	node     *node.Node
	caughtUp atomic.Bool
}

func (s statelessNode) Keyspace(ctx context.Context, name string) (client.Keyspace, error) {
	ks, err := s.entryPoint.Keyspace(ctx, name)
	return lateKeyspace{ks, s.machine.Node}, err
}

func (k lateKeyspace) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	w, err := k.Keyspace.Watch(ctx, prefix, o)
	return &lateWatch{Watch: w, node: k.node}, err
}

func (w *lateWatch) StaleSince() time.Time {
	since := client.WatchStaleSince(w.Watch)
	if since.IsZero() {
		w.caughtUp.Store(true)
	}
	if w.caughtUp.Load() && len(w.node.NotReady()) == 0 {
		return time.Time{}
	}
	return since
}

func (s statelessNode) Services() client.ServiceCatalog { return client.ServicesOf(s) }

func (s statelessNode) Watch(context.Context, *client.Call) (client.Watch, error) {
	return nil, client.ErrBadRequest
}

func (s statelessNode) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	reply, err := s.entryPoint.(client.Caller).Call(ctx, c)
	members, _ := reply.Document.([]client.Member)
	for i := range members {
		members[i].Participation = ""
	}
	return reply, err
}

// everyWay is like bothWays, and also runs test with clients of nodes that report no state.
func everyWay(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint)) {
	bothWays(t, test)
	t.Run("stateless", func(t *testing.T) {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			test(t, c, func(m *nodetest.Machine) entryPoint { return statelessNode{m.Client(nil), m} })
		})
	})
}

// requireIdle fails the test if m owns a key at any time during d.
func requireIdle(t *testing.T, m *client.Membership, d time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; nodetest.Settle(100 * time.Millisecond) {
		if _, owners := ownerCounts(m); owners > 0 {
			t.Fatalf("the member owns keys after %v", time.Since(began))
		}
	}
}

func TestGroupOmitsMembersThatDoNoWork(t *testing.T) {
	everyWay(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 4})
		var log eventLog
		a := track(t, open(machines[0]), &client.MembershipOptions{Group: workers.Group, OnEvent: log.add})
		log.expect(t, "join a1")
		b := track(t, open(machines[1]), workers)
		log.expect(t, "join a2")
		other := track(t, open(machines[2]), &client.MembershipOptions{Group: "others"})
		awaitOwners(t, 1, a, b)
		awaitOwners(t, 1, other)

		signaled(a.Changed())
		b.Close()
		if took := log.expect(t, "leave a2"); took > 500*time.Millisecond || !signaled(a.Changed()) {
			t.Errorf("the leave took %v, or was not signaled", took)
		}
		awaitOwners(t, 1, a)
	})
}

func TestGroupOmitsNodeThatHasNotJoined(t *testing.T) {
	everyWay(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		seed := c.Form(nodetest.Shape{Agents: 2})[0]
		old := track(t, open(seed), workers)
		c.Net.Isolate("new")
		e := open(c.Start(node.Config{Name: "new", Join: []string{seed.JoinAddr(false)}}))
		fresh, plain := track(t, e, workers), track(t, e, nil)
		requireIdle(t, fresh, time.Minute)
		if _, stale := fresh.Stale(); !stale || wait.Closed(fresh.Synced()) {
			t.Error("the membership claims to have a list")
		}
		awaitOwners(t, 1, plain) // as it does in version 0.5

		c.Net.Heal()
		<-fresh.Synced()
		if got := len(fresh.Live()); got != 2 {
			t.Errorf("the first list has %d members, want 2", got)
		}
		awaitOwners(t, 1, old, fresh)
	})
}

func TestGroupOmitsNodeThatIsCutOff(t *testing.T) {
	everyWay(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 3})
		var all []*client.Membership
		for _, m := range machines {
			all = append(all, track(t, open(m), workers))
		}
		nodetest.Settle(10 * time.Second)
		awaitOwners(t, 1, all...)
		signaled(all[0].Changed())

		c.Net.Isolate("a1")
		took := nodetest.Await(t, "the membership is stale", func() bool { _, stale := all[0].Stale(); return stale })
		if took > 10*time.Second || !signaled(all[0].Changed()) {
			t.Errorf("that took %v, or was not signaled", took)
		}
		live := all[0].Live()
		reportsState := live[0].Participation != ""
		if reportsState && len(live) != 3 {
			t.Errorf("got %d members, want the last list", len(live))
		}
		requireIdle(t, all[0], time.Minute)
		awaitOwners(t, 1, all[1:]...)

		// The others keep the keys until the node is prepared to take them back. If the node is alive before its
		// links are up, they see its group key until the delete arrives.
		c.Net.Heal()
		nodetest.AwaitConverged(t, workers.Group, machines...)
		for range 200 {
			nodetest.Settle(100 * time.Millisecond)
			if lowest, highest := ownerCounts(all...); lowest == 0 {
				t.Fatalf("the keys have between %d and %d owners", lowest, highest)
			}
		}
		awaitOwners(t, 1, all...)
		if got := len(all[1].Live()); got != 3 {
			t.Errorf("the group has %d members, want 3", got)
		}
	})
}

// The only peer's clean stop is no sign of a partition.
func TestGroupSurvivesRestartOfOnlyPeer(t *testing.T) {
	everyWay(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 2})
		a, b := track(t, open(machines[0]), workers), track(t, open(machines[1]), workers)
		nodetest.Settle(10 * time.Second)
		awaitOwners(t, 1, a, b)
		machines[1].Stop()
		nodetest.Settle(20 * time.Second)
		if lowest, _ := ownerCounts(a); lowest != 1 {
			t.Error("the remaining member does not own every key")
		}
	})
}

func TestGroupReportsInvalidKeyspace(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		m := track(t, open(c.Form(nodetest.Shape{Agents: 1})[0]), &client.MembershipOptions{Group: "No Name"})
		<-m.Done()
		if !errors.Is(m.Err(), client.ErrBadRequest) {
			t.Errorf("got %v, want ErrBadRequest", m.Err())
		}
	})
}

// The reconciler of docs/go/coordination.md deletes no route of a live member, however long its node is cut off.
func TestMapIsStaleWhileItLacksKeysOfLiveMembers(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 4})
		for _, m := range machines {
			routes := valueOf(m.Node.Keyspace(t.Context(), "routes"))
			valueOf(routes.Put(t.Context(), m.Name(), nil, &client.PutOptions{Ephemeral: true}))
		}
		nodetest.Settle(10 * time.Second)
		routes := client.NewMap(valueOf(open(machines[0]).Keyspace(t.Context(), "routes")), "", nil)
		defer routes.Close()
		var deleted, postponed atomic.Int32
		go func() {
			for {
				select {
				case <-routes.Changed():
				case <-routes.Done():
					return
				}
				missing := int32(len(machines) - routes.Len())
				if _, stale := routes.Stale(); stale {
					postponed.Add(missing)
				} else {
					deleted.Add(missing)
				}
			}
		}()

		rng := rand.New(rand.NewPCG(1, 2))
		for _, seconds := range []time.Duration{3, 4, 4, 5, 5, 6, 8, 20, 45} {
			d := seconds*time.Second + time.Duration(rng.IntN(1000))*time.Millisecond
			c.Net.Isolate("a1")
			nodetest.Settle(d)
			if ready := len(machines[0].Node.NotReady()) == 0; ready != (d < knowledge.MaxIsolation) {
				t.Errorf("after %v: got ready = %v", d, ready)
			}
			c.Net.Heal()
			nodetest.Settle(20 * time.Second)
			if _, stale := routes.Stale(); stale || deleted.Load() > 0 {
				t.Fatalf("after a partition of %v: got stale = %v, and %d deleted routes", d, stale, deleted.Load())
			}
		}
		if postponed.Load() == 0 {
			t.Error("no key has ever vanished")
		}

		machines[3].Crash()
		nodetest.Await(t, "the route of the crashed node is deleted", func() bool { return deleted.Load() == 1 })
	})
}

func TestSurvivorOfPairKeepsItsWork(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 2})
		survivor, peer := machines[0], machines[1]
		group := client.NewMembership(open(survivor), workers)
		defer group.Close()
		nodetest.Await(t, "the member owns the key", func() bool { return group.Owns("job") })
		peer.Stop()
		for range 12 {
			nodetest.Settle(10 * time.Second)
			if !group.Owns("job") {
				t.Fatal("the survivor has stopped working")
			}
		}

		c.Net.Isolate(peer.Name())
		peer.Start()
		other := client.NewMembership(open(peer), workers)
		defer other.Close()
		nodetest.Settle(time.Minute)
		if other.Owns("job") {
			t.Error("behind a partition, both nodes own the key")
		}
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		if group.Owns("job") == other.Owns("job") {
			t.Errorf("after the partition: got %t at both nodes, want one owner", group.Owns("job"))
		}
	})
}
