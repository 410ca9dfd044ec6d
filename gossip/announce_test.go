package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// announce delivers to r an IHAVE for n separate dots of inc: seq, seq+2, seq+4 and so
// on.
func announce(t *testing.T, r *Replicator, peer PeerID, inc crdt.Inc, seq uint64, n int) {
	t.Helper()
	var dots crdt.Dots
	for i := range uint64(n) {
		dots = append(dots, crdt.Span{Inc: inc, Lo: seq + 2*i, Hi: seq + 2*i})
	}
	e := crdt.NewEncoder()
	appendDots(e, kindIHave, dots)
	mustStep(t, r, start, peer, e.Bytes())
}

// However many dots are announced, a GRAFT never requests more spans than the peer
// accepts. The rest is left to anti-entropy.
func TestGraftIsBounded(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	pump(t, start, a, b)
	for i := range 20 {
		announce(t, b, "a", 9, uint64(1+i*8192), 4096)
	}
	if n, limit := b.wants.spans(), b.cfg.Limits.WantSpans; n > limit {
		t.Fatalf("%d spans are awaited, want at most %d", n, limit)
	}
	now := start.Add(50 * time.Millisecond)
	b.Tick(now)
	if n, limit := b.links["a"].control.Grafts(), b.cfg.Limits.AnnounceSpans; n == 0 || n > limit {
		t.Fatalf("%d spans are requested, want 1 to %d", n, limit)
	}
	if b.Stats().DropWant == 0 || !b.links["a"].rounds.Needs() {
		t.Fatalf("need %v, stats %+v", needOf(b, "a"), b.Stats())
	}
	pump(t, now, a, b)
	if st := a.Stats(); st.DropMalformed != 0 || st.GraftsReceived != 1 {
		t.Fatalf("stats %+v", st)
	}
}

func TestAnnounceSpansFitAMessage(t *testing.T) {
	if n := newReplicator("a", 1, Limits{AnnounceSpans: 1 << 20}).cfg.Limits.AnnounceSpans; n != maxDotSpans {
		t.Fatalf("AnnounceSpans %d", n)
	}
}

// An IHAVE is not evidence that another process writes under this replica's
// incarnation. Only an op, a cell or a clock is.
func TestAnnouncementOfOwnDotProvesNothing(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	pump(t, start, a, b)
	announce(t, b, "a", 2, 7, 1)
	if b.Lost() {
		t.Fatal("an IHAVE forced a new incarnation")
	}
	twin := newWriter(2)
	e := crdt.NewEncoder()
	appendOp(e, twin.put(t, "k", ""))
	mustStep(t, b, start, "a", e.Bytes())
	if !b.Lost() {
		t.Fatal("an op under our Inc was not noticed")
	}
}

// After data has been dropped, the anti-entropy round that repairs it does not wait for
// a long cooldown.
func TestDropsShortenCooldown(t *testing.T) {
	for name, drop := range map[string]func(t *testing.T, r *Replicator){
		"announcements not sent": func(t *testing.T, r *Replicator) {
			for i := range uint64(10) {
				r.announce(r.links["b"], crdt.Span{Inc: 9, Lo: 1 + 2*i, Hi: 1 + 2*i})
			}
		},
		"announcements not waited for": func(t *testing.T, r *Replicator) { announce(t, r, "b", 9, 1, 10) },
		"an overflow": func(t *testing.T, r *Replicator) {
			for i := range 10 {
				mustPut(t, r, start, fmt.Sprint(i))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplicator("a", 1, Limits{AnnounceSpans: 4, QueueRefs: 4})
			r.LinkUp(start, "b", RoleDirect)
			l := r.links["b"]
			for range 5 {
				l.rounds.Finish(start.UnixNano())
			}
			drop(t, r)
			if !l.rounds.Cooled(start.UnixNano() + rounds.ShortCooldown) {
				t.Fatal("the cooldown is still long")
			}
		})
	}
}

// In a full mesh, announcements matter only for members that the origin cannot reach,
// so each link carries fewer of them as the mesh grows.
func TestAnnouncementsOfAFullMesh(t *testing.T) {
	received := func(nodes int) float64 {
		f := newTestCluster(t, nodes, 7, Limits{})
		for k := range 50 {
			mustPut(t, f.nodes[0], f.now, fmt.Sprint(k))
			f.run(20)
		}
		f.run(2000)
		s := f.total()
		if s.GraftsSent > 0 || s.OpsDuplicate > 0 {
			t.Errorf("%d nodes: %d grafts, %d duplicates", nodes, s.GraftsSent, s.OpsDuplicate)
		}
		frames := int64(0)
		for _, r := range f.nodes {
			frames += r.Stats().FramesReceived
		}
		return float64(frames) / float64(nodes)
	}
	few, many := received(4), received(overlay.MaxComplete)
	if many > 3*few {
		t.Errorf("a node receives %[2].0f frames in a mesh of %[1]d, but only %[3].0f in a mesh of 4", overlay.MaxComplete, many, few)
	}
}

// A delayed op is not requested from other peers while the link to its origin is up.
// When that link goes down, it is requested at once.
func TestNoGraftWhileOriginLinkIsUp(t *testing.T) {
	for _, ends := range []bool{false, true} {
		f := newTestCluster(t, 6, 8, Limits{})
		mustPut(t, f.nodes[0], f.now, "first")
		f.run(300)
		before := f.total().GraftsSent
		held := []flight{}
		f.lost = func(from, to int, frame []byte) bool {
			if from == 0 && to == 1 && !ends {
				held = append(held, flight{from, to, slices.Clone(frame)})
			}
			return from == 0 && to == 1
		}
		d := mustPut(t, f.nodes[0], f.now, "late")
		f.run(600)
		if ends {
			f.cut(0, 1)
			f.run(20)
			if f.nodes[1].replica.Clock().Contains(d) == false {
				t.Error("the op was not requested after the origin's link went down")
			}
			continue
		}
		if n := f.total().GraftsSent - before; n != 0 || f.nodes[1].replica.Clock().Contains(d) {
			t.Errorf("%d grafts while the origin's link is up", n)
		}
		f.lost = nil
		for _, x := range held {
			mustStep(t, f.nodes[x.to], f.now, f.nodes[x.from].cfg.Self, x.frame)
		}
		if !f.nodes[1].replica.Clock().Contains(d) {
			t.Error("the delayed op was not applied")
		}
	}
}

func needOf(r *Replicator, peer PeerID) rounds.Need {
	need, _ := r.links[peer].rounds.Need()
	return need
}
