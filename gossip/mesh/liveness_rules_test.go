package mesh

// Each scenario in this file fails without one liveness rule. The patches in
// jepsen/mutants/liveness remove the rules, and "make mutants" checks that the scenarios notice.

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// The sizes of a cluster with a full mesh, and of one with a sparse topology.
const (
	smallCluster = 5
	largeCluster = overlay.MaxComplete + 3
)

// scenario runs test with an empty cluster, in virtual time.
func scenario(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t)) })
}

// startTogether starts n nodes with the first as their only seed. They start a few
// milliseconds apart, so that their probes do not coincide.
func (c *cluster) startTogether(n int, edit func(*Config)) []*node {
	nodes := make([]*node, n)
	for i := range nodes {
		nodes[i] = c.startAt(i, incNow(i), meshPort, edit, c.addrOf(0, meshPort))
		nodes[i].wantRing(i, n)
		time.Sleep(7 * time.Millisecond)
	}
	return nodes
}

// startSettled is like startTogether, and returns once the nodes have finished their warmup.
func (c *cluster) startSettled(n int, edit func(*Config)) []*node {
	nodes := c.startTogether(n, edit)
	time.Sleep(35 * time.Second)
	return nodes
}

// starveFirst starves the hosts of the first n nodes, until end is called or the test ends.
func (c *cluster) starveFirst(n int, pause time.Duration) (end func()) {
	var faults []*testnet.Starvation
	for i := range n {
		faults = append(faults, c.net.Host(nameOf(i)).Starve(pause))
	}
	end = func() {
		for _, f := range faults {
			f.End()
			if f.Hits() == 0 {
				c.t.Error("the starvation of a host had no effect")
			}
		}
	}
	c.t.Cleanup(end)
	return end
}

func (n *node) openLinks() []*Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.links))
}

// reportsOf returns how often the nodes have reported any member with the given status.
func reportsOf(status Status, nodes []*node) (count int64) {
	for _, n := range nodes {
		n.mu.Lock()
		for _, m := range n.events {
			if m.Status == status {
				count++
			}
		}
		n.mu.Unlock()
	}
	return count
}

// suspicionsDuring waits for d, and returns how many of the nodes' probes failed meanwhile.
func suspicionsDuring(d time.Duration, nodes []*node) (count int64) {
	for _, n := range nodes {
		count -= n.Stats().Suspicions
	}
	time.Sleep(d)
	for _, n := range nodes {
		count += n.Stats().Suspicions
	}
	return count
}

// wantDetection cuts the power of the last node, and waits until all others have declared it failed.
func (c *cluster) wantDetection(nodes []*node, within time.Duration) {
	c.t.Helper()
	last, start := len(nodes)-1, time.Now()
	c.net.Isolate(nameOf(last))
	for _, n := range nodes[:last] {
		n.sees(within-time.Since(start), StatusFailed, nameOf(last))
	}
	c.t.Logf("detection time: %v", time.Since(start))
}

// wantAtMost logs a measurement, and fails the test if it exceeds limit.
func wantAtMost(t *testing.T, what string, got, limit int64) {
	t.Helper()
	t.Logf("%s: %v", what, got)
	if got > limit {
		t.Errorf("want at most %v", limit)
	}
}

// When many nodes start on too few CPUs, every node misses acks and dials time out.
func TestStarvedMassStart(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.starveFirst(largeCluster, 2500*time.Millisecond)
		nodes := c.startTogether(largeCluster, nil)
		wantAtMost(t, "failed probes", suspicionsDuring(45*time.Second, nodes), 60)
		wantAtMost(t, "reports of a suspect member", reportsOf(StatusSuspect, nodes), 25)
		wantAtMost(t, "false failures", reportsOf(StatusFailed, nodes), 0)
	})
}

// Under a mild overload, several timers in a row are punctual by chance.
func TestMildOverload(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(largeCluster, nil)
		c.starveFirst(largeCluster, 400*time.Millisecond)
		time.Sleep(15 * time.Second) // until every node has had a late timer
		wantAtMost(t, "failed probes", suspicionsDuring(time.Minute, nodes), 15)
	})
}

// The probes that fail before the nodes notice a sudden overload cannot be refuted in time.
func TestSuddenOverload(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(largeCluster, nil)
		end := c.starveFirst(largeCluster, 3*time.Second)
		time.Sleep(15 * time.Second)
		end()
		time.Sleep(20 * time.Second)
		wantAtMost(t, "false failures", reportsOf(StatusFailed, nodes), 40)
	})
}

// Occasional late timers, as from CPU steal, do not delay the detection of a crash by much.
func TestCrashAmongNodesWithHiccups(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(3, nil)
		go func() {
			for wait.Sleep(t.Context(), 8*time.Second) == nil {
				for _, n := range nodes {
					n.Mesh.mu.Lock()
					n.Mesh.roster.monitor.TimerFired(time.Now().Add(-liveness.LateThreshold), time.Now())
					n.Mesh.mu.Unlock()
				}
			}
		}()
		time.Sleep(17 * time.Second)
		c.wantDetection(nodes, 15*time.Second)
	})
}

// Nodes that stay starved must still detect a crash.
func TestCrashAmongStarvedNodes(t *testing.T) {
	for name, n := range map[string]int{"small": smallCluster, "large": largeCluster} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T, c *cluster) {
				c.starveFirst(n, 2*time.Second)
				nodes := c.startTogether(n, nil)
				time.Sleep(40 * time.Second)
				c.wantDetection(nodes, 90*time.Second)
			})
		})
	}
}

// The connections of starved nodes hang, which must not look like an MTU black hole.
func TestStarvedNodesReportNoBlackHole(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.starveFirst(largeCluster, 3500*time.Millisecond)
		nodes := c.startTogether(largeCluster, nil)
		var reports int64
		for range 60 {
			time.Sleep(time.Second)
			for _, n := range nodes {
				reports += int64(len(n.Stalling()))
			}
		}
		wantAtMost(t, "stalling peers, summed over each second", reports, 120)
	})
}

// In a mass start, only the seed may be starved. The others cannot tell from their own timers.
func TestStarvedSeedIsNotDeclaredFailed(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startTogether(largeCluster, nil)
		time.Sleep(3 * time.Second)
		end := c.starveFirst(1, 8*time.Second)
		time.Sleep(14 * time.Second)
		end()
		time.Sleep(20 * time.Second)
		wantAtMost(t, "false failures", reportsOf(StatusFailed, nodes[1:]), 0)
	})
}

// A starved seed drops the links that the nodes needed only to join.
func TestStarvedSeedShedsLinks(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.starveFirst(1, 500*time.Millisecond)
		seed := c.startTogether(45, func(cfg *Config) { cfg.Timings.LinkSurplus = 30 * time.Second })[0]
		time.Sleep(25 * time.Second)
		wantAtMost(t, "links of the seed", int64(seed.Stats().Links), 40)
	})
}

// A starved member misses most pings. Only its neighbors know that it is alive, so they
// answer for it.
func TestNeighborsVouchForStarvedMember(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(largeCluster, nil)
		c.starveFirst(1, 1200*time.Millisecond)
		wantAtMost(t, "failed probes", suspicionsDuring(90*time.Second, nodes[1:]), 20)
	})
}

// A dialCounter counts the connections that a host opens to one address.
type dialCounter struct {
	*testnet.Host
	addr  string
	dials *atomic.Int64
}

func (d dialCounter) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	if addr == d.addr {
		d.dials.Add(1)
	}
	return d.Host.DialTCP(ctx, addr)
}

// Without UDP, no other member can vouch. A starved member's neighbors rely on their own
// links, and do not add to its load with pings over TCP.
func TestLinkVouchesForStarvedMember(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		var dials atomic.Int64
		nodes := c.startSettled(largeCluster, func(cfg *Config) {
			cfg.Network = dialCounter{c.net.Host(cfg.Name), c.addrOf(0, meshPort), &dials}
		})
		var all []string
		for i := range nodes {
			all = append(all, nameOf(i))
		}
		nodes[0].Want(all)
		nodes[0].linked(waitTimeout, all[1:]...)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		c.starveFirst(1, 800*time.Millisecond)
		dials.Store(0)
		wantAtMost(t, "failed probes", suspicionsDuring(40*time.Second, nodes[1:]), 10)
		wantAtMost(t, "connections to the starved member", dials.Load(), 25)
	})
}

// A member's uplink is so congested that its refutations arrive too late, but its data
// keeps arriving.
func TestCongestedMemberIsNotDeclaredFailed(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(smallCluster, nil)
		links := nodes[0].openLinks()
		for i := range 60 {
			c.net.SetDelay(testnet.Route{From: nameOf(0)}, min(time.Duration(i)*500*time.Millisecond, 8*time.Second))
			for _, l := range links {
				if err := l.WriteFrame([]byte("data")); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(500 * time.Millisecond)
		}
		wantAtMost(t, "false failures", reportsOf(StatusFailed, nodes[1:]), 0)
	})
}

// The links of a machine that has lost power stay open until LinkSilence, and prove nothing.
func TestSilentLinkDoesNotDelayDetection(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(smallCluster, func(cfg *Config) { cfg.Timings.LinkSilence = time.Minute })
		c.wantDetection(nodes, 20*time.Second)
	})
}

// A handshake with a distant member takes longer than a link may normally be missing.
func TestSlowHandshakeRaisesNoSuspicion(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.net.SetDelay(testnet.Route{Traffic: testnet.Streams}, 400*time.Millisecond)
		wantAtMost(t, "reports of a suspect member", reportsOf(StatusSuspect, c.startSettled(smallCluster, nil)), 0)
	})
}

// After most nodes have restarted at new addresses, the few others must declare every old
// process dead before they accept its successor.
func TestRestartAtNewAddressesIsAcceptedSoon(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		const n = 16
		nodes := c.startSettled(n, nil)
		for i := 1; i < n; i++ {
			nodes[i].kill()
		}
		for i := 1; i < n; i++ {
			nodes[i] = c.startAt(i, incNow(i), meshPort+1, nil, nodes[0].Addr())
			nodes[i].wantRing(i, n)
		}
		// The seed keeps a link that it does not want until SWIM knows the process behind it.
		start := time.Now()
		time.Sleep(time.Second)
		nodes[0].until("only the wanted links", time.Minute, func() bool { return len(nodes[0].links) <= 8 })
		t.Logf("time until the seed has accepted all: %v", time.Since(start))
	})
}

// In a large cluster, joins are not flooded, because no member has been accused.
func TestJoinsAreNotFlooded(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		var links []*Link
		for _, n := range c.startSettled(largeCluster, nil) {
			links = append(links, n.openLinks()...)
		}
		sent := func() (bytes int64) {
			for _, l := range links {
				bytes += l.SentBytes()
			}
			return bytes
		}
		before := sent()
		for i := largeCluster; i < largeCluster+5; i++ {
			c.startAt(i, incNow(i), meshPort, nil, c.addrOf(0, meshPort)).Want(nil)
		}
		time.Sleep(3 * time.Second)
		wantAtMost(t, "bytes on the links of the older members", sent()-before, 40_000)
	})
}

// Without UDP, a suspicion must cross a chain of links soon enough to be refuted. Only the
// first hop may wait for memberlist's next round of gossip.
func TestSuspicionCrossesChainOfLinks(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		const n = overlay.MaxComplete
		nodes := c.startTogether(n, func(cfg *Config) { cfg.Timings.PushPullInterval = time.Hour })
		time.Sleep(waitTimeout)
		for i, o := range nodes {
			o.Want([]string{nameOf(i - 1), nameOf(i + 1)})
		}
		time.Sleep(waitTimeout) // until the other links have closed
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		accused := nodes[0] // against the order of the starts, each hop just misses a round of gossip
		before := accused.Stats().Refutations
		nodes[n-1].inject(suspectMessageType, suspectMessage{Incarnation: 1 << 31, Node: nameOf(0), From: nameOf(n - 1)})
		took := accused.until("its refutation", waitTimeout, func() bool { return accused.Stats().Refutations > before })
		wantAtMost(t, "milliseconds until the refutation", took.Milliseconds(), 1500)
	})
}

// A starved member whose UDP is blocked can refute a suspicion only over its links.
func TestStarvedMemberRefutesOverLinks(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(largeCluster, nil)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		c.starveFirst(1, time.Second)
		time.Sleep(30 * time.Second)
		// A few reports remain in some runs. There are 20 or more if a starved node does not flood.
		wantAtMost(t, "false failures", reportsOf(StatusFailed, nodes), 15)
	})
}

// Without UDP, serf's announcement of a leave is lost.
func TestLeaveWithoutUDPIsNoFailure(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		nodes := c.startSettled(largeCluster, nil)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		if err := nodes[10].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		nodes[10].kill()
		time.Sleep(waitTimeout)
		neighbors := slices.Concat(nodes[6:10], nodes[11:15])
		wantAtMost(t, "false failures", reportsOf(StatusFailed, neighbors), 0)
	})
}
