package mesh

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// blockTCP blocks the streams between two hosts in both directions. An empty name means any host.
func (c *cluster) blockTCP(a, b string) {
	c.net.Block(testnet.Route{From: a, To: b, Traffic: testnet.Streams})
	c.net.Block(testnet.Route{From: b, To: a, Traffic: testnet.Streams})
}

// allSee waits until every node reports the named member with the given status.
func allSee(nodes []*node, within time.Duration, s Status, name string) {
	deadline := time.Now().Add(within)
	for _, n := range nodes {
		n.t.Helper()
		n.sees(time.Until(deadline), s, name)
	}
}

// A member that answers pings, but has no link, has failed until it has one again. In
// the large cluster, most nodes never try to link to it.
func TestMemberWithoutLinksFails(t *testing.T) {
	for name, size := range map[string]int{"pair": 2, "small": 4, "large": overlay.MaxComplete + 4} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				nodes := c.formSettled(size)
				others, cutOff := nodes[:size-1], nameOf(size-1)
				c.blockTCP(cutOff, "")
				allSee(others, 30*time.Second, StatusFailed, cutOff)
				time.Sleep(30 * time.Second)
				if count := failures(others); count != len(others) {
					t.Errorf("%d nodes reported %d failures, want one each", len(others), count)
				}
				allSee(others, time.Second, StatusFailed, cutOff)

				c.net.Heal()
				allSee(others, 5*time.Second, StatusAlive, cutOff)
			})
		})
	}
}

// One link is enough, even though every other node that wants a link suspects the member.
func TestMemberWithOneLinkDoesNotFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.formSettled(overlay.MaxComplete + 4)
		for i := 2; i < len(nodes); i++ {
			c.blockTCP(nameOf(0), nameOf(i))
		}
		nodes[2].sees(waitTimeout, StatusSuspect, nameOf(0))
		time.Sleep(40 * time.Second)
		if count := failures(nodes); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
	})
}

// Only the second node's clock is wrong. It refuses the third, whose start time is in its future.
func TestMemberThatOnePeerRefusesDoesNotFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		behind := func() time.Time { return time.Now().Add(-time.Hour) }
		longAgo := uint64(crdt.NewInc(time.Now().Add(-2*time.Hour).UnixMilli(), 0))
		a := c.start("a", longAgo, nil)
		b := c.start("b", longAgo+1, func(cfg *Config) { cfg.Now = behind }, a.Addr())
		d := c.start("d", incNow(2), nil, a.Addr())
		time.Sleep(time.Minute)
		if _, refused := b.ClockConflict(); !refused {
			t.Fatal("b does not refuse d")
		}
		if count := failures([]*node{a, b, d}); count > 0 {
			t.Errorf("%d reports that a node with a link has failed", count)
		}
	})
}

// A node that wants no links lacks none.
func TestMemberThatWantsNoLinksDoesNotFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := newCluster(t).startPair(nil)
		a.Want(nil)
		b.Want(nil)
		time.Sleep(time.Minute)
		if links, count := a.Stats().Links, failures([]*node{a, b}); links > 0 || count > 0 {
			t.Errorf("got %d links and %d reports of a failure, want none", links, count)
		}
	})
}

// The topology drops a failed member. If two nodes drop each other, they must still redial.
func TestMembersWithoutLinksAreRedialed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		d := c.start("d", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d)
		a.kill() // the only seed
		c.blockTCP("b", "d")
		b.sees(time.Minute, StatusFailed, "d")
		d.sees(time.Minute, StatusFailed, "b")
		b.Want(nil)
		d.Want(nil)
		time.Sleep(waitTimeout)
		b.sees(time.Second, StatusFailed, "d")
		c.net.Heal()
		b.linked(5*time.Second, "d")
		b.sees(time.Second, StatusAlive, "d")
	})
}

// Gossip can miss a node, which would then hide a healthy member until its next push/pull.
func TestEndOfIsolationArrivesOverLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.formSettled(overlay.MaxComplete + 4)
		last := len(nodes) - 1
		distant := nodes[last/2]
		c.blockTCP(nameOf(last), "")
		allSee(nodes[:last], 30*time.Second, StatusFailed, nameOf(last))
		time.Sleep(waitTimeout)

		c.net.Heal()
		c.blockTCP(nameOf(last), distant.self.name)
		c.net.Block(testnet.Route{Traffic: testnet.Packets})
		nodes[last].until("a link", waitTimeout, func() bool { return len(nodes[last].links) > 0 })
		distant.sees(2*time.Second, StatusAlive, nameOf(last))
	})
}

// The removal of a member without links lasts until that member returns.
func TestForceLeaveOfMemberWithoutLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, d := c.startTrio(nil)
		others := []*node{a, b}
		c.blockTCP("d", "")
		allSee(others, 30*time.Second, StatusFailed, "d")
		if err := a.ForceLeave(t.Context(), "d"); err != nil {
			t.Fatal(err)
		}
		allSee(others, time.Second, StatusLeft, "d")

		c.net.Heal()
		waitFullMesh(waitTimeout, slices.Concat(others, []*node{d})...)
		time.Sleep(waitTimeout)
		d.kill()
		allSee(others, waitTimeout, StatusFailed, "d")
	})
}

// The new process knows no member, but its answers to pings keep the old record alive.
func TestMemberThatRestartsWithoutTCPFails(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*Config){
		"same cluster":     nil,
		"tags are ignored": func(cfg *Config) { cfg.Cluster = "another" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				nodes := c.formSettled(3)
				others, old := nodes[:2], nodes[2]
				port := netip.MustParseAddrPort(old.Addr()).Port()
				c.blockTCP(nameOf(2), "")
				old.kill()
				restarted := c.startAt(2, old.self.inc+1, port, edit, others[0].Addr())
				time.Sleep(30 * time.Second)
				for range 120 {
					allSee(others, 0, StatusFailed, nameOf(2))
					time.Sleep(time.Second)
				}
				if edit != nil {
					restarted.kill()
					c.startAt(2, old.self.inc+2, port, nil, others[0].Addr())
				}
				c.net.Heal()
				allSee(others, waitTimeout, StatusAlive, nameOf(2))
			})
		})
	}
}

// Gossip over UDP tells the new process of a member, but that member ignores its tags.
func TestMemberThatRestartsWithoutTCPAndBehindFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(3 * time.Hour) // so that both incarnations are after the epoch of SWIM's numbers
		ago := func(d time.Duration) uint64 { return uint64(crdt.NewInc(time.Now().Add(-d).UnixMilli(), 1)) }
		c := newCluster(t)
		others := c.formSettled(2)
		old := c.startAt(2, ago(0), 7950, nil, others[0].Addr())
		allSee(others, waitTimeout, StatusAlive, nameOf(2))
		time.Sleep(time.Minute)
		c.blockTCP(nameOf(2), "")
		old.kill()
		restarted := c.startAt(2, ago(2*time.Hour), 7950, nil, others[0].Addr())
		if err := others[0].SetInc(ago(0)); err != nil {
			t.Fatal(err)
		}
		allSee([]*node{restarted}, 5*time.Second, StatusAlive, nameOf(0))
		time.Sleep(30 * time.Second)
		for range 120 {
			allSee(others, 0, StatusFailed, nameOf(2))
			time.Sleep(time.Second)
		}
		c.net.Heal()
		allSee(others, waitTimeout, StatusAlive, nameOf(2))
	})
}

func TestLastMemberIsNotIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newCluster(t).formSettled(2)
		nodes[1].kill()
		allSee(nodes[:1], waitTimeout, StatusFailed, nameOf(1))
		for range 60 {
			time.Sleep(time.Second)
			if nodes[0].local().Isolated {
				t.Fatal("the survivor of a pair reports that it is isolated")
			}
		}
	})
}
