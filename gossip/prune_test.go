package gossip

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func opOf(inc crdt.Inc, seq uint64) []byte {
	d := crdt.Dot{Inc: inc, Seq: seq}
	return encoded(&crdt.Op{Dot: d, Key: "k", Cell: &crdt.Cell{Key: "k", Dot: d, Kind: crdt.KindRegister}})
}

// A frame with many PRUNEs causes a single scan of the send queue, not one per PRUNE.
// Each scan allocates in proportion to the queue, so the test measures allocations.
func TestPruneFlood(t *testing.T) {
	const waiting, prunes = 6_000, 500
	a := newReplicator("a", 1, Limits{})
	a.LinkUp(start, "b", RoleTree)
	for i := range waiting {
		mustPut(t, a, start, fmt.Sprint(i))
	}
	e := crdt.NewEncoder()
	e.Reset(nil)
	for range prunes {
		appendPrune(e, []crdt.Inc{7})
	}
	appendPrune(e, []crdt.Inc{1})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	mustStep(t, a, start, "b", e.Bytes())
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 20*8*waiting {
		t.Errorf("a frame of %d PRUNEs allocated %d bytes, as much as %d queue scans", prunes, got, got/(8*waiting))
	}
	if _, ok := a.NextFrame(start, "b", nil, 64<<10); !ok || a.stats.OpsUnqueued != waiting || a.links["b"].ops.Len() > 0 {
		t.Errorf("%d ops announced instead of pushed, want %d", a.stats.OpsUnqueued, waiting)
	}
}

// PRUNEs and GRAFTs for unknown origins create no state, so a peer cannot use them to
// evict the real broadcast trees.
func TestPruneCannotWipeTrees(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{Origins: 100}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	mustPut(t, b, start, "k")
	pump(t, start, a, b)
	e := crdt.NewEncoder()
	e.Reset(nil)
	var incs []crdt.Inc
	var dots crdt.Dots
	for i := range 200 {
		incs = append(incs, crdt.Inc(1_000+i))
		dots = append(dots, crdt.Span{Inc: crdt.Inc(2_000 + i), Lo: 1, Hi: 1})
	}
	appendPrune(e, incs)
	appendDots(e, kindGraft, dots)
	mustStep(t, a, start, "b", e.Bytes())
	if a.tree.origins[2] == nil {
		t.Error("b's broadcast tree was evicted")
	}
	if n := len(a.tree.origins); n != 1 {
		t.Errorf("%d origins are tracked, want 1", n)
	}
}

// A pruned peer that resumes pushing becomes the parent if there is no other. Ops that
// other peers announce are then not requested at once.
func TestPrunedPeerCanBecomeParent(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	for _, p := range []PeerID{"b", "c", "d"} {
		a.LinkUp(start, p, RoleTree)
	}
	mustStep(t, a, start, "b", opOf(9, 1))
	mustStep(t, a, start, "c", opOf(9, 1)) // a duplicate, so c is pruned
	a.LinkDown("b")
	now := start.Add(time.Minute)
	for i := range 3 {
		now = now.Add(100 * time.Millisecond)
		mustStep(t, a, now, "c", opOf(9, uint64(i+2)))
	}
	if p := a.tree.origins[9].parentLink(); p != a.links["c"] {
		t.Fatal("the only link that delivers the origin's ops is not its parent")
	}
	e := crdt.NewEncoder()
	e.Reset(nil)
	appendDots(e, kindIHave, crdt.Dots{{Inc: 9, Lo: 60, Hi: 60}})
	mustStep(t, a, now, "d", e.Bytes())
	if a.links["d"].control.Grafts() > 0 {
		t.Error("a GRAFT was sent to d at once, although c would push the op")
	}
}

// A PRUNE is repeated after a second, with a separate timer for each link.
func TestPruneIsRepeatedPerLink(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	for _, p := range []PeerID{"b", "c", "d"} {
		a.LinkUp(start, p, RoleTree)
	}
	now := start
	told := func(peer PeerID) int {
		t.Helper()
		mustStep(t, a, now, peer, opOf(9, 1))
		n := a.links[peer].control.Prunes()
		a.links[peer].control.TakePrunes()
		return n
	}
	told("b")
	if told("c") != 1 || told("c") != 0 {
		t.Fatal("c was not pruned exactly once")
	}
	now = now.Add(time.Duration(repruneAfter) / 2)
	if told("d") != 1 {
		t.Fatal("d was not pruned")
	}
	now = now.Add(time.Duration(repruneAfter) / 2)
	if told("c") != 1 {
		t.Error("the PRUNE to c was not repeated")
	}
	if told("d") != 0 {
		t.Error("the PRUNE to d was repeated too early")
	}
}

// A link that went down can be garbage collected, even if it was the parent of origins
// that no longer write.
func TestDeadLinksAreCollectable(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	const links = 20
	gone := make(chan struct{}, links)
	for i := range links {
		a.LinkUp(start, "b", RoleTree)
		runtime.AddCleanup(a.links["b"], func(struct{}) { gone <- struct{}{} }, struct{}{})
		mustStep(t, a, start, "b", opOf(crdt.Inc(100+i), 1))
		a.LinkDown("b")
	}
	a.TakeWakes()
	for i := range links - 1 { // the stack may still reference the last link
		runtime.GC()
		select {
		case <-gone:
		case <-time.After(time.Minute):
			t.Fatalf("%d of %d links were collected", i, links)
		}
	}
	runtime.KeepAlive(a)
}

// A writer's first op causes no frame in reply, and is not sent back to a peer that has it.
func TestFirstOpCostsOneFramePerLink(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	for _, p := range []PeerID{"b", "c", "d"} {
		a.LinkUp(start, p, RoleTree)
		a.NextFrame(start, p, nil, 64<<10)
	}
	mustStep(t, a, start, "b", opOf(9, 1))
	a.NextFrame(start, "d", nil, 64<<10)
	mustStep(t, a, start, "c", opOf(9, 1))
	mustStep(t, a, start, "d", opOf(9, 1))
	if a.Ready("c") || a.Ready("d") {
		t.Fatalf("a frame is due for c: %v; for d: %v", a.Ready("c"), a.Ready("d"))
	}
	mustStep(t, a, start, "b", opOf(9, 2))
	a.NextFrame(start, "d", nil, 64<<10)
	if st := a.Stats(); st.PrunesSent != 1 || a.links["c"].ops.Len() > 0 {
		t.Errorf("%d PRUNEs went with the next frame to d, and %d ops wait for c; want 1 and 0", st.PrunesSent, a.links["c"].ops.Len())
	}
	if mustStep(t, a, start, "c", opOf(9, 2)); !a.Ready("c") {
		t.Error("the PRUNE still waits after a second duplicate")
	}
}
