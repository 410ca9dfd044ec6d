package mesh

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// However long an overload lasts, the connections that hang meanwhile do not count against peers.
func TestNoStallsWhileSheddingLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Mesh{roster: largeRoster(overlay.MaxComplete + 1)}
		m.roster.setWant([]string{"n1"})
		for range 2 * time.Minute / time.Second {
			now := time.Now()
			m.roster.monitor.TimerFired(now.Add(-liveness.LateThreshold), now)
			m.roster.tick(now, 0)
			m.noteStall("n1", 1)
			time.Sleep(time.Second)
		}
		expect(t, "stalling", m.Stalling(), nil)
		expect(t, "unreliable", m.Unreliable(), nil)
	})
}

// Links hang when a machine loses power, which says nothing about its next process.
func TestRestartClearsStall(t *testing.T) {
	m := &Mesh{roster: testRoster("m", 5)}
	m.roster.updateMember(epoch, member("a", 1, StatusAlive))
	m.noteStall("a", 1)
	expect(t, "unreliable after the stall", m.Unreliable(), []string{"a"})
	m.roster.updateMember(epoch, member("a", 2, StatusAlive))
	expect(t, "unreliable after the restart", m.Unreliable(), nil)
}

// Blocked UDP is detected from memberlist's log, its only signal. A member counts as
// reachable over UDP if an indirect ping succeeds.
func TestBlockedUDPIsNoticed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, _, _ := c.startTrio(nil)
		c.net.Block(testnet.Route{To: "b", Traffic: testnet.Packets})
		a.until("b is without UDP", waitTimeout, func() bool { return slices.Equal(a.WithoutUDP(), []string{"b"}) })
		c.net.Heal()
		a.until("b has UDP again", waitTimeout, func() bool { return len(a.WithoutUDP()) == 0 })
	})
}

// If a node advertises an unreachable address, dial-backs reveal that to both the node
// and its peers.
func TestDialBackDetectsWrongAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(3, nil)
		wrong := c.startAt(3, incNow(3), meshPort, func(cfg *Config) { cfg.Advertise = "10.9.9.9:7950" }, nodes[0].Addr())
		wrong.until("NotReachedBy lists the seed", 20*time.Second, func() bool {
			return slices.Contains(wrong.NotReachedBy(), nameOf(0))
		})
		nodes[0].until("Silent lists the node", paths.GracePeriod, func() bool { return slices.Equal(nodes[0].Silent(), []string{nameOf(3)}) })
		for _, n := range nodes {
			if lost := n.NotReachedBy(); len(lost) > 0 {
				t.Errorf("%s advertises its own address, and %v did not reach it", n.self.name, lost)
			}
		}
	})
}

// A node discards the failed dial-back of a peer that it takes for partially connected, and
// then has no reason to ask that peer again.
func TestFailedDialBackIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newCluster(t).startPair(nil)
		time.Sleep(2 * dialBackInterval)
		a.Mesh.mu.Lock()
		a.roster.editPath(b.self.name, func(rec *record, p *paths.Peer) { p.SetDialOut(rec.inc(), paths.Missed) })
		a.Mesh.mu.Unlock()
		expect(t, "silent", a.Silent(), []string{b.self.name})
		a.until("Silent is empty", slowDialBackInterval+time.Second, func() bool { return len(a.Silent()) == 0 })
	})
}

// The link to the old process may close only after the new process is known.
func TestOldLinkDoesNotStallNewProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(3, nil)
		waitFullMesh(waitTimeout, nodes...)
		time.Sleep(waitTimeout)
		nodes[0].until("a pong is almost due", waitTimeout, func() bool { return time.Since(nodes[0].links[nameOf(2)].LastPong()) > 2*time.Second })
		c.net.Block(testnet.Route{From: nameOf(2), To: nameOf(0), Traffic: testnet.Requests | testnet.Replies})
		time.Sleep(1500 * time.Millisecond)
		nodes[2].kill()
		inc := incNow(2)
		c.startAt(2, inc, meshPort, nil, nodes[1].Addr())
		nodes[0].knows(waitTimeout, nameOf(2), inc)
		time.Sleep(2 * controlTick)
		c.net.Heal()
		nodes[0].until("the new link", waitTimeout, func() bool {
			l := nodes[0].links[nameOf(2)]
			return l != nil && l.Peer.Inc == inc
		})
		expect(t, "unreliable", nodes[0].Unreliable(), nil)
	})
}

func TestPath(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, d := c.startTrio(nil)
		time.Sleep(waitTimeout)
		if p := a.Path("b"); p.RTT != 2*latency || time.Since(p.Heard) > 3*time.Second || a.ImpairedPaths() != nil {
			t.Errorf("healthy: %+v; impaired: %v", p, a.ImpairedPaths())
		}

		// Another node takes over d's address before d has been declared failed.
		d.kill()
		c.start("e", 14, func(cfg *Config) { cfg.Network, cfg.Bind = c.net.Host("d"), d.Addr() }, b.Addr())
		time.Sleep(waitTimeout)
		if heard := a.Heard(); heard["d"] < waitTimeout || heard["e"] == 0 || heard["e"] > 5*time.Second {
			t.Errorf("after the takeover: heard %v", heard)
		}

		c.net.Block(testnet.Route{From: "a", To: "b", Traffic: testnet.Requests | testnet.Replies})
		a.until("an unreliable path", waitTimeout, func() bool { return a.ImpairedPaths()["b"].Unreliable })
		if p := a.Path("unknown"); p != (Path{}) {
			t.Errorf("unknown member: %+v", p)
		}
	})
}

// A blockedLog blocks each member event until the channel is closed, and records its reason.
type blockedLog struct {
	slog.Handler
	open    chan struct{}
	reasons chan string
}

func (blockedLog) Enabled(context.Context, slog.Level) bool { return true }

func (l blockedLog) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if r.Message == "member" && a.Key == "reason" {
			<-l.open
			l.reasons <- a.Value.String()
		}
	}
	return nil
}

// A member event is logged with its reason, and a slow log does not stop the node from answering pings.
func TestMemberEventIsLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		log := blockedLog{slog.DiscardHandler, make(chan struct{}), make(chan string, 64)}
		a := c.start("a", 11, func(cfg *Config) { cfg.Logger = slog.New(log) })
		b := c.start("b", 12, nil, a.Addr())
		time.Sleep(waitTimeout)
		close(log.open)
		if got := <-log.reasons; got != string(liveness.BySWIM) || b.Stats().Suspicions > 0 {
			t.Errorf("reason %q, after %d suspicions", got, b.Stats().Suspicions)
		}
	})
}
