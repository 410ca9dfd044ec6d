package fleettest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// signaled reports whether a value was waiting in c, and takes it.
func signaled(c <-chan struct{}) bool { return wait.Closed(c) }

func track(t *testing.T, c client.Cluster, o *client.MembershipOptions) *client.Membership {
	m := client.NewMembership(c, o)
	t.Cleanup(func() { m.Close() })
	return m
}

// An eventLog records member events as text.
type eventLog struct {
	mu     sync.Mutex
	events []string
}

func (l *eventLog) add(ev client.MemberEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, strings.TrimSpace(fmt.Sprint(ev.Type, " ", ev.Member.Name, " ", ev.Member.Meta["port"])))
}

// expect waits for the events, and returns how long that took.
func (l *eventLog) expect(t *testing.T, want ...string) time.Duration {
	t.Helper()
	var got []string
	took := nodetest.Await(t, fmt.Sprint("the events ", want), func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		got, l.events = append(got, l.events...), nil
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		t.Fatalf("got the events %q, want %q", got, want)
	}
	return took
}

func TestMemberEvents(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) { cfg.Meta = map[string]string{"port": "80", "rack": "r1"} }})
		nodetest.Settle(time.Second)
		var log eventLog
		members := track(t, open(machines[0]), &client.MembershipOptions{OnEvent: log.add, Filter: func(m client.Member) bool { return m.Meta["drain"] == "" }})
		log.expect(t, "join a1 80", "join a2 80", "join a3 80")
		if !wait.Closed(members.Synced()) || !signaled(members.Changed()) {
			t.Error("the first list was not signaled")
		}
		nodetest.Settle(10 * time.Second)
		if signaled(members.Changed()) {
			t.Error("an idle cluster signaled a change")
		}

		a2 := open(machines[1])
		update := func(changes map[string]string) {
			t.Helper()
			if err := a2.UpdateMeta(t.Context(), changes); err != nil {
				t.Fatal(err)
			}
		}
		update(map[string]string{"port": "81"})
		if took := log.expect(t, "update a2 81"); took > 500*time.Millisecond || !signaled(members.Changed()) {
			t.Errorf("the update took %v, or was not signaled", took)
		}
		want := map[string]string{"port": "81", "rack": "r1"}
		nodetest.Await(t, "the service catalog has the new metadata", func() bool {
			return maps.Equal(valueOf(machines[0].Node.Services().Nodes(t.Context(), nil)).Nodes[1].Meta, want)
		})
		if err := a2.UpdateMeta(t.Context(), map[string]string{"port": "82", "bad key": "x"}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("an invalid key: got %v, want ErrBadRequest", err)
		}
		update(map[string]string{"drain": "yes"})
		log.expect(t, "leave a2 81")
		update(map[string]string{"drain": ""})
		log.expect(t, "join a2 81")

		machines[2].Stop()
		if took := log.expect(t, "leave a3 80"); took > 500*time.Millisecond {
			t.Errorf("a clean stop was reported after %v", took)
		}
		machines[1].Crash()
		log.expect(t, "leave a2 81")
		machines[2].Start()
		log.expect(t, "join a3 80")

		// The failure detector reports a process before its metadata arrives.
		for _, name := range []string{"n1", "n2", "n3"} {
			c.Start(node.Config{Name: name, Meta: map[string]string{"port": "90"}, Join: []string{machines[0].JoinAddr(false)}})
			log.expect(t, "join "+name+" 90")
		}
	})
}

func TestMembersReturnsACopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Form(nodetest.Shape{Servers: 1, Configure: func(cfg *node.Config) { cfg.Meta = map[string]string{"k": "v"} }})[0].Node
		edited := valueOf(n.Members(t.Context()))[0]
		edited.Roles[0], edited.Meta["k"] = "edited", "edited"
		if m := valueOf(n.Members(t.Context()))[0]; m.Roles[0] != "server" || m.Meta["k"] != "v" {
			t.Errorf("editing a result changed the node: %+v", m)
		}
	})
}

func TestMetaRequiresPermission(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		admin := s1.Client(&client.DialOptions{AccessToken: s1.AdminToken()})
		access := valueOf(admin.ChangeAccess(t.Context(), "app", client.AccessChange{Write: []string{"data"}, Token: true}))
		app := s1.Client(&client.DialOptions{AccessToken: access.Token})
		if err := app.UpdateMeta(t.Context(), map[string]string{"k": "app"}); !errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v, want ErrDenied", err)
		}
		if err := admin.UpdateMeta(t.Context(), map[string]string{"k": "admin"}); err != nil {
			t.Fatal(err)
		}
		if got := valueOf(app.Members(t.Context()))[0].Meta; got != nil {
			t.Errorf("a client that may not read the service catalog got the metadata %v", got)
		}
		denied := track(t, app, nil)
		if nodetest.Settle(time.Second); !errors.Is(denied.Err(), client.ErrDenied) {
			t.Errorf("its membership has the error %v, want ErrDenied", denied.Err())
		}

		valueOf(admin.ChangeAccess(t.Context(), "app", client.AccessChange{Read: []string{"_services/web/"}}))
		nodetest.Settle(time.Second)
		members := track(t, app, nil)
		<-members.Synced()
		if got := members.Live()[0].Meta["k"]; got != "admin" {
			t.Errorf("got the metadata %q, want admin", got)
		}
	})
}

// An oldNode answers like a node of version 0.4: at once, and without Member.Self.
type oldNode struct{ client.Cluster }

func (o oldNode) Services() client.ServiceCatalog { return client.ServicesOf(o) }

func (o oldNode) Watch(context.Context, *client.Call) (client.Watch, error) {
	return nil, client.ErrBadRequest
}

func (o oldNode) Call(ctx context.Context, _ *client.Call) (client.Reply, error) {
	members, err := o.Members(ctx)
	for i := range members {
		members[i].Self = false
	}
	return client.Reply{Document: members}, err
}

// ownerCounts returns the lowest and the highest number of memberships that own a key.
func ownerCounts(memberships ...*client.Membership) (lowest, highest int) {
	lowest = len(memberships)
	for key := range 100 {
		owners := 0
		for _, m := range memberships {
			if m.Owns(fmt.Sprint(key)) {
				owners++
			}
		}
		lowest, highest = min(lowest, owners), max(highest, owners)
	}
	return lowest, highest
}

func awaitOwners(t *testing.T, want int, memberships ...*client.Membership) {
	t.Helper()
	nodetest.Await(t, fmt.Sprintf("each key has %d owners", want), func() bool {
		lowest, highest := ownerCounts(memberships...)
		return lowest == want && highest == want
	})
}

func TestEachSideOfAPartitionHasOneOwner(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Agents: 4})
		all := []*client.Membership{
			track(t, machines[0].Node, nil),
			track(t, machines[1].Client(nil), nil),
			track(t, oldNode{machines[2].Client(nil)}, nil),
			track(t, struct{ client.Cluster }{machines[3].Node}, nil),
		}
		awaitOwners(t, 1, all...)

		c.Net.Isolate("a1", "a3")
		awaitOwners(t, 1, all[0], all[2])
		awaitOwners(t, 1, all[1], all[3])
		c.Net.Heal()
		awaitOwners(t, 1, all...)

		// A client whose node is down owns nothing, and resumes when the node returns.
		machines[1].Crash()
		machines[2].Crash()
		awaitOwners(t, 0, all[1], all[2])
		awaitOwners(t, 1, all...)
		machines[1].Start()
		machines[2].Start()
		nodetest.Await(t, "the clients see all members", func() bool { return len(all[1].Live()) == 4 && len(all[2].Live()) == 4 })
		awaitOwners(t, 1, all...)
	})
}

// A node that lists only itself would claim every key.
func TestStartingNodeOwnsNothing(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		seed := c.Form(nodetest.Shape{Agents: 2})[0]
		c.Net.Isolate("new")
		e := open(c.Start(node.Config{Name: "new", Join: []string{seed.JoinAddr(false)}}))
		current, old := track(t, e, nil), track(t, oldNode{e}, nil)
		nodetest.Settle(2 * time.Second)
		if _, owners := ownerCounts(current, old); owners > 0 || wait.Closed(current.Synced()) {
			t.Error("a node without its cluster's member list owns keys")
		}
		c.Net.Heal()
		<-current.Synced()
		<-old.Synced()
	})
}

// A fixedCluster has a constant member list.
type fixedCluster struct {
	client.Cluster
	names []string // sorted; the first is the node itself
}

func (f fixedCluster) Members(context.Context) (members []client.Member, _ error) {
	for _, name := range f.names {
		members = append(members, client.Member{Name: name, Status: client.MemberAlive})
	}
	return members, nil
}

func (f fixedCluster) Status(context.Context) (client.Status, error) {
	return client.Status{Name: f.names[0], Ready: true}, nil
}

func TestOwners(t *testing.T) {
	ring := func(names ...string) *client.Membership {
		m := track(t, fixedCluster{names: names}, nil)
		<-m.Synced()
		return m
	}
	ranking := func(m *client.Membership, key string, n int) (names string) {
		for _, owner := range m.Owners(key, n) {
			names += owner.Name
		}
		return names
	}
	five, four := ring("a", "b", "c", "d", "e"), ring("a", "b", "d", "e")

	// Nodes of all versions must agree on these.
	for key, want := range map[string]string{"": "deacb", "k": "dbeca", "targets/web-1": "cdbae", "é": "dbeac"} {
		if got := ranking(five, key, 9); got != want {
			t.Errorf("owners of %q: got %s, want %s", key, got, want)
		}
	}
	if got := five.Owners("k", -1); len(got) != 0 {
		t.Errorf("got %v for a negative count", got)
	}

	const keys = 5000
	shares := make(map[string]int)
	for i := range keys {
		key := fmt.Sprint("job-", i)
		owner := ranking(five, key, 1)
		if shares[owner]++; five.Owns(key) != (owner == "a") {
			t.Fatalf("Owns(%q) disagrees with the owner %s", key, owner)
		}
		if got, want := ranking(four, key, 4), strings.ReplaceAll(ranking(five, key, 5), "c", ""); got != want {
			t.Fatalf("without c, the owners of %q are %s, want %s", key, got, want)
		}
	}
	for name, share := range shares {
		if share < keys/5*9/10 || share > keys/5*11/10 {
			t.Errorf("%s owns %d of %d keys", name, share, keys)
		}
	}
}

func TestMapChanged(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		ctx := t.Context()
		ks := valueOf(open(c.Form(nodetest.Shape{Agents: 1})[0]).Keyspace(ctx, "data"))
		put := func(prefix string) {
			for i := range 50 {
				valueOf(ks.Put(ctx, fmt.Sprint(prefix, i), nil, nil))
			}
		}
		put("in/a")
		resume := make(chan struct{})
		m := client.NewMap(ks, "in/", &client.MapOptions{OnChange: func(c client.MapChange) {
			if c.Key == "in/a5" && c.Next != nil {
				<-resume
			}
		}})
		empty := client.NewMap(ks, "none/", nil)
		defer m.Close()
		defer empty.Close()
		expect := func(m *client.Map, when string, want bool) {
			t.Helper()
			nodetest.Settle(time.Second)
			if got := signaled(m.Changed()); got != want || signaled(m.Changed()) {
				t.Errorf("%s: got signal = %v, or more than one, want %v", when, got, want)
			}
		}
		expect(m, "during the snapshot", false)
		close(resume)
		expect(m, "after the snapshot", true)
		expect(empty, "after an empty snapshot", true)
		put("out/")
		expect(m, "after writes to other keys", false)
		put("in/b")
		expect(m, "after 50 writes", true)
		valueOf(ks.Delete(ctx, "in/a0", nil))
		expect(m, "after a delete", true)
	})
}

// A reconcile loop that has postponed work because the map was stale must get another turn.
func TestMapChangedWhenNoLongerStale(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		ks := valueOf(open(c.Form(nodetest.Shape{Agents: 2})[0]).Keyspace(t.Context(), "data"))
		valueOf(ks.Put(t.Context(), "k", nil, nil))
		m := client.NewMap(ks, "", nil)
		defer m.Close()
		<-m.Changed()
		c.Net.Isolate("a1")
		nodetest.Await(t, "the map is stale", func() bool { _, stale := m.Stale(); return stale })
		c.Net.Heal()
		nodetest.Await(t, "the map signals", func() bool { return signaled(m.Changed()) })
		if _, stale := m.Stale(); stale {
			t.Error("the map is still stale")
		}
	})
}

// A pausedCluster misses the deadline of its first request, as a process does that is paused.
type pausedCluster struct {
	fixedCluster
	resumed bool
}

func (p *pausedCluster) Members(ctx context.Context) ([]client.Member, error) {
	if !p.resumed {
		p.resumed = true
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return p.fixedCluster.Members(ctx)
}

func TestMembershipSurvivesAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := track(t, &pausedCluster{fixedCluster: fixedCluster{names: []string{"a"}}}, nil)
		select {
		case <-m.Synced():
		case <-m.Done():
			t.Error(m.Err())
		}
	})
}
