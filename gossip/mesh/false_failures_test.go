package mesh

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// restrict lets the named host exchange traffic only with the given peers.
func (c *cluster) restrict(name string, peers ...string) {
	c.net.Block(testnet.Route{From: name})
	c.net.Block(testnet.Route{To: name})
	for _, peer := range peers {
		c.net.Unblock(testnet.Route{From: name, To: peer})
		c.net.Unblock(testnet.Route{From: peer, To: name})
	}
}

// formSettled is like form, and returns once all nodes have finished their warmup.
func (c *cluster) formSettled(n int) []*node {
	nodes := c.form(n, nil)
	time.Sleep(liveness.WarmupPeriod + 5*time.Second)
	return nodes
}

// failures returns how often the nodes have reported a member as failed, apart from the
// members named in except.
func failures(nodes []*node, except ...string) (count int) {
	for _, n := range nodes {
		n.mu.Lock()
		for _, m := range n.events {
			if m.Status == StatusFailed && !slices.Contains(except, m.Name) {
				count++
			}
		}
		n.mu.Unlock()
	}
	return count
}

// A node that reaches only its seed works through it, makes no healthy node fail, and
// does not keep a real crash from being detected.
func TestNodeThatReachesOnlyItsSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n := scaled(20, 30, 30)
		healthy := c.formSettled(n)
		c.restrict(nameOf(n), nameOf(0))
		outside := c.startAt(n, incNow(n), meshPort, nil, healthy[0].Addr())
		outside.wantRing(n, n+1)
		time.Sleep(tier.Size(30*time.Second, 10*time.Minute))
		if count := failures(append(healthy, outside)); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
		if got := healthy[9].partialMembers(); !slices.Equal(got, []string{nameOf(n)}) {
			t.Errorf("the partially connected members are %v", got)
		}
		outside.reaches(healthy[9])
		healthy[10].reaches(outside)

		// SWIM alone takes 7 s, and the defenses against false failures may add 3 s.
		if median := c.detectCrashes(healthy, 5); median > 10*time.Second {
			t.Errorf("all nodes detected a power loss after a median of %v, want at most 10s", median)
		}
	})
}

// detectCrashes cuts the power of the last count nodes, one at a time. It returns the median
// time until all remaining nodes have declared such a node failed.
func (c *cluster) detectCrashes(nodes []*node, count int) time.Duration {
	var times []time.Duration
	for last := len(nodes) - 1; len(times) < count; last-- {
		c.net.Isolate(nameOf(last))
		start := time.Now()
		for _, o := range nodes[:last] {
			o.sees(waitTimeout, StatusFailed, nameOf(last))
		}
		times = append(times, time.Since(start))
	}
	c.t.Logf("power losses were detected after %v", times)
	slices.Sort(times)
	return times[count/2]
}

// A node that was cut off has declared others dead, which had no chance to refute that.
// Its reports must not be believed when it is back.
func TestReportOfDeathCanBeRefuted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.formSettled(12)
		const anyIncarnation = 1 << 31
		c.send(nodes[0].Addr(), memberlistMessage(deadMessageType, suspectMessage{Incarnation: anyIncarnation, Node: nameOf(6), From: nameOf(1)}))
		time.Sleep(waitTimeout)
		if count := failures(nodes); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
		if nodes[6].Stats().Refutations == 0 {
			t.Error("the report did not reach the accused node")
		}
	})
}

// A node raises no suspicion of a member that a linked peer reaches, even if the node has
// no gateway.
func TestIndirectPingOverLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(9, nil)
		waitFullMesh(waitTimeout, nodes...)
		c.restrict(nameOf(8), nameOf(0))
		time.Sleep(10 * time.Second) // until the broken links have closed
		before := nodes[8].Stats().Suspicions
		time.Sleep(gateways.OutageDelay / 2)
		if got := nodes[8].Stats().Suspicions - before; got > 0 {
			t.Errorf("the node suspected healthy members %d times", got)
		}
	})
}

// In a small cluster, a suspicion and its refutation arrive even if all gossip packets are
// lost, as most are between sites whose nodes have not found their gateways yet.
func TestRefutationArrivesOverLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, _ := c.startTrio(nil)
		time.Sleep(waitTimeout)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		a.update(func() { a.events = nil })
		for i := range uint32(5) { // a push/pull may deliver one of the refutations
			accuse("d", 100*(i+1), a, b)
			time.Sleep(5 * time.Second)
		}
		a.update(func() {
			if len(a.events) > 0 {
				t.Errorf("the members have changed: %v", a.events)
			}
		})
	})
}

// The same holds in a large cluster, whose nodes flood updates only after a suspicion.
func TestRefutationArrivesOverLinksInLargeCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.formSettled(overlay.MaxComplete + 4)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		for i, n := range nodes[:5] { // a push/pull may deliver one of the refutations
			accuse(nameOf(10+i), 1<<31, n, nodes[5+i])
		}
		time.Sleep(3 * time.Second)
		for _, n := range nodes[10:15] {
			if n.Stats().Refutations == 0 {
				t.Errorf("the suspicion did not reach %s", n.self.name)
			}
		}
		time.Sleep(30 * time.Second)
		if count := failures(nodes); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
	})
}

// Flooded updates stop circulating: after a burst of suspicions and refutations in a full
// mesh, the traffic returns to its idle level.
func TestFloodingSubsides(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := make([]*node, overlay.MaxComplete)
		for i := range nodes { // unlike form, this links every pair
			nodes[i] = c.startAt(i, incNow(i), meshPort, nil, c.seeds()...)
		}
		time.Sleep(waitTimeout)
		sentDuring := func(d time.Duration) uint64 {
			before := c.net.Sent()
			time.Sleep(d)
			return c.net.Sent() - before
		}
		const window = 15 * time.Second // one push/pull for each node
		idle := sentDuring(window)
		for i, n := range nodes {
			accuse(nameOf((i+1)%len(nodes)), 1<<31, n, nodes[(i+2)%len(nodes)])
		}
		burst := sentDuring(window)
		after := sentDuring(window)
		t.Logf("bytes per node: %d idle, %d in the burst, %d afterwards", idle/overlay.MaxComplete, burst/overlay.MaxComplete, after/overlay.MaxComplete)
		if burst < 2*idle || after > idle+idle/4 {
			t.Error("want a burst, and then idle traffic")
		}
		if count := failures(nodes); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
	})
}

// A node vouches only in a cluster too large for a full mesh, and only for a member
// whose link is active.
func TestVouches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer here.Close()
		defer there.Close()
		m := &Mesh{byName: make(map[string]*Link), roster: testRoster("m", 5)}
		m.cfg.Timings.setDefaults()
		l := newLink(here, Member{Name: "a", Addr: "a:1"}, m.cfg.Timings)
		m.byName["a"] = l
		grow := func(n int) {
			for i := range n {
				m.roster.updateMember(epoch, member(fmt.Sprint("n", i), 1, StatusAlive))
			}
			m.roster.tick(epoch, 0)
			local := m.roster.local(epoch)
			m.condition.Store(&local)
		}
		check := func(what, name, addr string, want bool) {
			t.Helper()
			if got := (swimHost{m}).Vouches(swim.Address{Name: name, Addr: addr}); got != want {
				t.Errorf("%s: %v", what, got)
			}
		}
		grow(overlay.MaxComplete - 1)
		check("small cluster", "a", "a:1", false)
		grow(overlay.MaxComplete)
		check("spoke", "a", "a:1", true)
		check("at any address", "a", "", true)
		check("another process", "a", "b:1", false)
		check("no link", "n1", "n1:1", false)
		l.created = l.created.Add(-2*m.cfg.Timings.LinkPing - time.Millisecond)
		check("silent", "a", "a:1", false)
		l.lastReceived.Store(int64(time.Since(l.created)))
		check("active again", "a", "a:1", true)
		l.Close()
		check("ended", "a", "a:1", false)
	})
}
