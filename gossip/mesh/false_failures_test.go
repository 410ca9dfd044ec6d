package mesh

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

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
	time.Sleep(warmupPeriod + 5*time.Second)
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

func TestDeathFilter(t *testing.T) {
	report := func(kind byte, incarnation uint32, from string) string {
		return string(memberlistMessage(kind, suspectMessage{Incarnation: incarnation, Node: "a", From: from}))
	}
	const dead, suspect = deadMessageType, suspectMessageType
	f := deathFilter{refutationPeriod: 3 * time.Second}
	for _, c := range []struct {
		name        string
		at          time.Duration
		kind, want  byte
		incarnation uint32
		from        string
	}{
		{"never suspected", 0, dead, suspect, 1, "b"},
		{"repeated too soon", 2 * time.Second, dead, suspect, 1, "b"},
		{"not refuted in time", 3 * time.Second, dead, dead, 1, "b"},
		{"refuted, and accused again", 4 * time.Second, dead, suspect, 2, "b"},
		{"suspected", 5 * time.Second, suspect, suspect, 3, "b"},
		{"crashed", 8 * time.Second, dead, dead, 3, "c"},
		{"outdated", 8 * time.Second, dead, suspect, 2, "b"},
		{"leaving", 8 * time.Second, dead, dead, 4, "a"},
	} {
		for _, checksum := range []bool{false, true} {
			got := packetOf(checksum, "\x04news", report(c.kind, c.incarnation, c.from))
			f.filter(got, epoch.Add(c.at))
			if want := packetOf(checksum, "\x04news", report(c.want, c.incarnation, c.from)); !slices.Equal(got, want) {
				t.Errorf("%s: got % x, want % x", c.name, got, want)
			}
		}
	}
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
		time.Sleep(outageDelay / 2)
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
		a, _, _ := c.startTrio(nil)
		time.Sleep(waitTimeout)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		a.update(func() { a.events = nil })
		for i := range uint32(5) { // a push/pull may deliver one of the refutations
			a.inject(suspectMessageType, suspectMessage{Incarnation: 100 * (i + 1), Node: "d", From: "a"})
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
			suspicion := suspectMessage{Incarnation: 1 << 31, Node: nameOf(10 + i), From: nameOf(i)}
			n.transport.handlePacket(memberlistMessage(suspectMessageType, suspicion), &net.UDPAddr{}, time.Now())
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

// An update that arrives on a link is passed on once, without memberlist's help.
func TestUpdateIsPassedOnOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLink(nil, Member{Name: "b", Level: levelRelays}, Timings{})
		m := &Mesh{roster: testRoster("m", 5), byName: map[string]*Link{"b": l}, flooded: newDedupFilter()}
		m.roster.updateMember(epoch, member("a", 1, StatusAlive))
		for _, incarnation := range []uint32{2, 2, 1, 3} {
			m.passOnUpdate(memberlistMessage(aliveMessageType, aliveMessage{Node: "a", Incarnation: incarnation}))
			m.passOnUpdate(memberlistMessage(suspectMessageType, suspectMessage{Node: "a", Incarnation: incarnation}))
			time.Sleep(2 * dedupWindow)
		}
		if len(l.queue) != 4 {
			t.Errorf("passed on %d messages, want two each for the incarnations 2 and 3", len(l.queue))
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
			n.inject(suspectMessageType, suspectMessage{Incarnation: 1 << 31, Node: nameOf((i + 1) % len(nodes)), From: nameOf(i)})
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
