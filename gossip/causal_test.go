package gossip

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// causalReplicators returns fully linked replicators with causal order turned on.
func causalReplicators(lim Limits, names ...PeerID) (all []*Replicator) {
	for i, name := range names {
		r := newReplicator(name, crdt.Inc(i+1), lim)
		r.SetCausal(start, true)
		all = append(all, r)
	}
	linkUp(start, all...)
	return all
}

// exchange advances *now by d, delivering all frames instantly and applying all
// deliverable ops.
func exchange(t *testing.T, now *time.Time, d time.Duration, all ...*Replicator) {
	t.Helper()
	for end := now.Add(d); now.Before(end); *now = now.Add(50 * time.Millisecond) {
		for _, r := range all {
			r.Tick(*now)
		}
		pump(t, *now, all...)
		for _, r := range all {
			for r.Deliver(*now) {
			}
		}
	}
}

// lose discards all frames that r has for peer.
func lose(r *Replicator, now time.Time, peer PeerID) {
	for ok := true; ok; {
		_, ok = r.NextFrame(now, peer, nil, 1<<16)
	}
}

func keys(r *Replicator) (keys []string) {
	for c := range r.Replica().Cells().(*crdt.MapCells).All() {
		keys = append(keys, c.Key)
	}
	return keys
}

func wantKeys(t *testing.T, when string, r *Replicator, want ...string) {
	t.Helper()
	if got := keys(r); !slices.Equal(got, want) {
		t.Fatalf("%s: %s shows %v, want %v", when, r.cfg.Self, got, want)
	}
}

// An op that overtakes its dependency is not visible, acknowledged or forwarded until
// the dependency has arrived.
func TestOutOfOrderOpIsBuffered(t *testing.T) {
	all, now := causalReplicators(Limits{}, "a", "b", "c"), start
	a, b, c := all[0], all[1], all[2]
	exchange(t, &now, time.Second, all...)
	a.LinkDown("c")
	c.LinkDown("a")
	mustPut(t, a, now, "1")
	lose(a, now, "b")
	d := mustPut(t, a, now, "2")
	a.AskAcks(now, d.Seq, false)
	pump(t, now, all...)
	for b.Deliver(now) || c.Deliver(now) {
	}
	pump(t, now, all...)
	wantKeys(t, "before the first op arrives", b)
	if st := b.Stats(); st.EarlyOps != 1 || st.OpsEarly != 1 {
		t.Errorf("%d ops are buffered and %d were in total, want 1 and 1", st.EarlyOps, st.OpsEarly)
	}
	acked := func() (n int) {
		a.TakeAcks(func(_ crdt.Inc, rows []Ack) { n = len(rows) })
		return n
	}
	if n := acked(); n != 0 {
		t.Errorf("%d members acknowledged it", n)
	}
	exchange(t, &now, 10*time.Second, all...) // links are assumed to be reliable, so the GRAFT comes only after a long timeout
	wantKeys(t, "after the GRAFT", b, "1", "2")
	wantKeys(t, "after the GRAFT", c, "1", "2")
	if n := acked(); n != 2 {
		t.Errorf("%d members acknowledged it, want 2", n)
	}
	if st := b.Stats(); st.EarlyOps != 0 || st.EarlyBytes != 0 {
		t.Errorf("%d ops of %d bytes wait", st.EarlyOps, st.EarlyBytes)
	}
}

// If the third put of a key overtakes the second, the first and the third are siblings
// until the second arrives. In causal order, the third put waits instead.
func TestPutOvertakesAnother(t *testing.T) {
	for _, causal := range []bool{false, true} {
		all, now := causalReplicators(Limits{}, "a", "b", "c"), start
		a, b, c := all[0], all[1], all[2]
		for _, r := range all {
			r.SetCausal(now, causal)
		}
		mustPut(t, a, now, "k")
		exchange(t, &now, time.Second, all...)
		a.LinkDown("c")
		c.LinkDown("a")
		mustPut(t, a, now, "k")
		pump(t, now, a, b)
		for b.Deliver(now) {
		}
		last := mustPut(t, b, now, "k")
		pump(t, now, b, c)
		for c.Deliver(now) {
		}
		want := 2
		if causal {
			want = 1
		}
		if cells := c.Replica().Cells().ByKey("k"); len(cells) != want {
			t.Errorf("causal %t: after the third put: %v", causal, cells)
		}
		exchange(t, &now, 10*time.Second, all...)
		if cells := c.Replica().Cells().ByKey("k"); len(cells) != 1 || cells[0].Dot != last {
			t.Errorf("causal %t: in the end: %v", causal, cells)
		}
	}
}

// Ops that exceed the causal order buffer are dropped, and arrive later through
// anti-entropy.
func TestCausalBufferIsBounded(t *testing.T) {
	all, now := causalReplicators(Limits{EarlyOps: 3, RingOps: 1}, "a", "b"), start
	exchange(t, &now, time.Second, all...)
	mustPut(t, all[0], now, "0")
	lose(all[0], now, "b")
	want := []string{"0"}
	for i := range 8 {
		want = append(want, fmt.Sprint(i+1))
		mustPut(t, all[0], now, want[i+1])
	}
	pump(t, now, all...)
	if st := all[1].Stats(); st.EarlyOps != 3 || st.DropEarly != 5 {
		t.Fatalf("%d wait, %d were dropped", st.EarlyOps, st.DropEarly)
	}
	exchange(t, &now, 10*time.Second, all...)
	wantKeys(t, "after anti-entropy", all[1], want...)
	if st := all[1].Stats(); st.EarlyOps+st.EarlyBytes+st.CellsAside != 0 {
		t.Errorf("left: %d ops, %d bytes, %d cells", st.EarlyOps, st.EarlyBytes, st.CellsAside)
	}
}

// The op that the buffered ops depend on is accepted even if the buffer is full.
func TestFullCausalBufferAcceptsDependency(t *testing.T) {
	all, now := causalReplicators(Limits{EarlyOps: 3}, "a", "b"), start
	a, b := all[0], all[1]
	exchange(t, &now, time.Second, all...)
	rounds := b.Stats().SessionsConcluded
	mustPut(t, a, now, "0")
	lose(a, now, "b")
	for i := range 3 {
		mustPut(t, a, now, fmt.Sprint(i+1))
	}
	exchange(t, &now, 10*time.Second, all...)
	wantKeys(t, "after the GRAFT", b, "0", "1", "2", "3")
	if st := b.Stats(); st.DropEarly != 0 || st.SessionsConcluded != rounds {
		t.Errorf("%d ops dropped and %d anti-entropy rounds, want none", st.DropEarly, st.SessionsConcluded-rounds)
	}
}

// A sealFunc seals the closed incarnations of at, if at agrees with the replica from.
type sealFunc func(now time.Time, from, at *Replicator) bool

// withEachSealing runs test with both protocols for sealing.
func withEachSealing(t *testing.T, test func(*testing.T, sealFunc)) {
	cells := func(r *Replicator) crdt.Authors { return r.Replica().Cells().(*crdt.MapCells) }
	t.Run("survey", func(t *testing.T) {
		test(t, func(now time.Time, from, at *Replicator) bool {
			return at.Agree(now, crdt.Agreement{Digest: from.Survey(cells(from)).Digest}, cells(at))
		})
	})
	t.Run("proposal", func(t *testing.T) {
		test(t, func(now time.Time, from, at *Replicator) bool {
			p, _ := from.Backlog(0, cells(from))
			p, _ = from.replica.Propose(p, from.authors(cells(from)))
			return at.Adopt(now, p, cells(at))
		})
	})
}

// A reply depends on a post that was lost with its writer. The reply becomes visible
// only when the members agree to seal that writer's incarnation, not when it is merely
// closed.
func TestSealUnblocksLostDependency(t *testing.T) {
	withEachSealing(t, func(t *testing.T, seal sealFunc) {
		r := newReplicator("a", 9, Limits{})
		r.SetCausal(start, true)
		r.LinkUp(start, "b", RoleDirect)
		lost, reply := crdt.Dot{Inc: 1, Seq: 1}, crdt.Dot{Inc: 2, Seq: 1}
		e := crdt.NewEncoder()
		appendOp(e, &crdt.Op{Dot: reply, Key: "reply", Cell: &crdt.Cell{Key: "reply", Dot: reply, Kind: crdt.KindRegister},
			Seen: &crdt.Dots{{Inc: 1, Lo: 1, Hi: 1}}})
		mustStep(t, r, start, "b", e.Bytes())
		cells := r.Replica().Cells().(*crdt.MapCells)
		for _, inc := range []crdt.Inc{lost.Inc, reply.Inc} {
			r.CloseInc(inc)
			if r.Deliver(start) {
				t.Fatal("the reply was delivered before the seal")
			}
		}
		if _, blocking := r.Backlog(0, cells); !blocking {
			t.Error("Backlog does not report that a write is blocked")
		}
		if !seal(start, r, r) {
			t.Fatal("the replica rejected its own digest")
		}
		for r.Deliver(start) {
		}
		wantKeys(t, "after the agreement", r, "reply")
	})
}

// A buffered cell from an interrupted anti-entropy round becomes visible when the
// members agree to seal its writer.
func TestSealReleasesBufferedCells(t *testing.T) {
	withEachSealing(t, func(t *testing.T, seal sealFunc) {
		r := newReplicator("a", 9, Limits{})
		r.SetCausal(start, true)
		d := crdt.Dot{Inc: 2, Seq: 1}
		r.provide(&crdt.Cell{Key: "k", Dot: d, Kind: crdt.KindRegister})
		cells := r.Replica().Cells().(*crdt.MapCells)
		r.CloseInc(d.Inc)
		wantKeys(t, "during the round", r)
		other := newReplicator("b", 8, Limits{})
		other.CloseInc(d.Inc)
		if _, blocking := r.Backlog(0, cells); !blocking {
			t.Error("Backlog does not report that a cell is buffered")
		}
		if seal(start, other, r) {
			t.Fatal("the replica accepted the digest of a member that lacks the cell")
		}
		wantKeys(t, "after the rejected agreement", r)
		if !seal(start, r, r) {
			t.Fatal("the replica rejected its own digest")
		}
		wantKeys(t, "after the agreement", r, "k")
		if !r.Replica().Clock().Contains(d) || r.BufferedCells() != 0 || r.data.Len() != 1 {
			t.Errorf("clock %v, %d cells buffered, %d in the Merkle tree", r.Replica().Clock().Entry(d.Inc), r.BufferedCells(), r.data.Len())
		}
		if a := &r.causal.buffered; a.index != nil || a.cells != nil {
			t.Error("the empty cell buffer was not freed")
		}
	})
}

// Sealing a writer does not release its buffered cells while a peer may still send
// their dependencies.
func TestBufferedCellsWaitForDependencies(t *testing.T) {
	withEachSealing(t, func(t *testing.T, seal sealFunc) {
		all, now := causalReplicators(Limits{}, "a", "b"), start
		a, b := all[0], all[1]
		exchange(t, &now, time.Second, all...)
		mustPut(t, b, now, "post")
		lose(b, now, "a")
		c := &crdt.Cell{Key: "reply", Dot: crdt.Dot{Inc: 7, Seq: 1}, Kind: crdt.KindRegister}
		b.apply(&crdt.Op{Dot: c.Dot, Key: c.Key, Cell: c, Seen: &crdt.Dots{{Inc: b.Replica().Inc(), Lo: 1, Hi: 1}}})
		b.processChanges()
		a.provide(c) // as if from an interrupted anti-entropy round
		a.requestRound(a.links["b"], rounds.Retry, 0)
		for _, r := range all {
			r.CloseInc(c.Dot.Inc)
		}
		if seal(now, a, a) {
			t.Error("sealing succeeded before the next round")
		}
		wantKeys(t, "before the next round", a)
		exchange(t, &now, 10*time.Second, all...)
		wantKeys(t, "after the next round", a, "post", "reply")
		if !seal(now, a, a) {
			t.Error("sealing failed after all dependencies had arrived")
		}
	})
}

// After ops have released all buffered cells one by one, the buffer is compacted and
// can be reused.
func TestCellBufferIsCompacted(t *testing.T) {
	r := newReplicator("a", 9, Limits{})
	r.SetCausal(start, true)
	const n = 200
	cell := func(seq uint64) *crdt.Cell {
		return &crdt.Cell{Key: fmt.Sprint(seq), Dot: crdt.Dot{Inc: 2, Seq: seq}, Kind: crdt.KindRegister}
	}
	for seq := range uint64(n) {
		r.provide(cell(seq + 1))
	}
	for seq := range uint64(n) {
		c := cell(seq + 1)
		r.apply(&crdt.Op{Dot: c.Dot, Key: c.Key, Cell: c, Seen: new(crdt.Dots)})
	}
	if r.BufferedCells() != 0 || r.Replica().Cells().Len() != n {
		t.Fatalf("%d cells buffered, %d live", r.BufferedCells(), r.Replica().Cells().Len())
	}
	r.provide(cell(n + 1))
	if r.BufferedCells() != 1 || len(r.causal.buffered.cells) != 1 {
		t.Errorf("%d cells buffered in %d slots, want 1", r.BufferedCells(), len(r.causal.buffered.cells))
	}
}

// Op.Seen lists only the writer's previous op and the clock entries that have changed
// since.
func TestSeenIsIncremental(t *testing.T) {
	all, now := causalReplicators(Limits{}, "a", "b", "c"), start
	a, b, c := all[0], all[1], all[2]
	says := func(want ...crdt.Span) {
		t.Helper()
		mustPut(t, a, now, "k")
		if seen := *a.ring.at(a.ring.ops.Len() - 1).op.Seen; !slices.Equal(seen, want) {
			t.Errorf("op %d has Seen = %v, want %v", a.Replica().Seq(), seen, want)
		}
		exchange(t, &now, 100*time.Millisecond, all...)
	}
	mustPut(t, b, now, "b")
	mustPut(t, c, now, "c")
	exchange(t, &now, 100*time.Millisecond, all...)
	of := func(r *Replicator, seq uint64) crdt.Span { return crdt.Span{Inc: r.Replica().Inc(), Lo: seq, Hi: seq} }
	says(of(b, 1), of(c, 1))
	says(of(a, 1))
	mustPut(t, c, now, "c")
	exchange(t, &now, 100*time.Millisecond, all...)
	says(of(a, 2), crdt.Span{Inc: c.Replica().Inc(), Lo: 1, Hi: 2})
}

// withLargeClocks returns two replicators whose clocks have more entries than fit in
// one Op.Seen.
func withLargeClocks() []*Replicator {
	all := causalReplicators(Limits{}, "a", "b")
	clock := crdt.NewClock()
	for i := range 3 * crdt.MaxSeen {
		clock.Add(crdt.Span{Inc: crdt.Inc(100 + i), Lo: 1, Hi: 7})
	}
	for _, r := range all {
		r.beginCall(start)
		r.replica.Conclude(crdt.Known{Clock: clock}, slices.Values([]crdt.Dot(nil)))
		r.processChanges()
	}
	return all
}

// Dependencies that do not fit in one op are carried by marker ops that precede it.
func TestLargeSeenIsSplit(t *testing.T) {
	all, now := withLargeClocks(), start
	a, b := all[0], all[1]
	d := mustPut(t, a, now, "k")
	if d.Seq != 4 {
		t.Errorf("the put has seq %d, want 4", d.Seq)
	}
	exchange(t, &now, 100*time.Millisecond, all...)
	wantKeys(t, "at the peer", b, "k")
	if d = mustPut(t, a, now, "l"); d.Seq != 5 || len(*a.ring.at(a.ring.ops.Len() - 1).op.Seen) != 1 {
		t.Errorf("the next put has seq %d and Seen = %v", d.Seq, *a.ring.at(a.ring.ops.Len() - 1).op.Seen)
	}
}

// Repeated failed writes do not issue the dependency marker ops again.
func TestFailedWritesDoNotRepeatSeen(t *testing.T) {
	all, now := withLargeClocks(), start
	a, b := all[0], all[1]
	refused := errors.New("refused")
	for range 3 {
		_, _, err := a.Update(now, crdt.HLCAt(now.UnixMilli()), nil, func(*crdt.Draft) error { return refused })
		if err != refused || a.Replica().Seq() != 3 {
			t.Fatalf("got error %v and %d marker ops, want 3", err, a.Replica().Seq())
		}
	}
	if d := mustPut(t, a, now, "k"); d.Seq != 4 {
		t.Errorf("the put has seq %d, want 4", d.Seq)
	}
	exchange(t, &now, 100*time.Millisecond, all...)
	wantKeys(t, "at the peer", b, "k")
}

// Turning causal order on keeps visible cells visible. Turning it off makes the
// buffered ops and cells visible.
func TestToggleCausalOrder(t *testing.T) {
	r := newReplicator("a", 9, Limits{})
	r.beginCall(start)
	r.provide(&crdt.Cell{Key: "1", Dot: crdt.Dot{Inc: 2, Seq: 1}, Kind: crdt.KindRegister})
	r.processChanges()
	r.SetCausal(start, true)
	r.provide(&crdt.Cell{Key: "2", Dot: crdt.Dot{Inc: 2, Seq: 2}, Kind: crdt.KindRegister})
	r.LinkUp(start, "b", RoleDirect)
	d := crdt.Dot{Inc: 3, Seq: 2}
	e := crdt.NewEncoder()
	appendOp(e, &crdt.Op{Dot: d, Key: "3", Cell: &crdt.Cell{Key: "3", Dot: d, Kind: crdt.KindRegister}, Seen: &crdt.Dots{{Inc: 3, Lo: 1, Hi: 1}}})
	if err := r.Step(start, "b", e.Bytes()); err != nil || r.Deliver(start) {
		t.Fatal("delivered", err)
	}
	wantKeys(t, "with causal order", r, "1")
	r.SetCausal(start, false)
	wantKeys(t, "after turning causal order off", r, "1", "2", "3")
	if r.data.Len() != 3 || r.Stats().EarlyOps+r.BufferedCells() != 0 {
		t.Errorf("%d cells in the trie, %d ops and %d cells left", r.data.Len(), r.Stats().EarlyOps, r.BufferedCells())
	}
}

// BenchmarkEarlyOps measures filling the causal order buffer with ops that follow a
// gap.
func BenchmarkEarlyOps(b *testing.B) {
	const n = 16_000
	frames := make([][]byte, n)
	for i := range frames {
		d := crdt.Dot{Inc: 2, Seq: uint64(i + 2)}
		e := crdt.NewEncoder()
		appendOp(e, &crdt.Op{Dot: d, Key: "k", Cell: &crdt.Cell{Key: "k", Dot: d, Kind: crdt.KindRegister}, Seen: &crdt.Dots{{Inc: 2, Lo: d.Seq - 1, Hi: d.Seq - 1}}})
		frames[i] = e.Bytes()
	}
	for b.Loop() {
		r := newReplicator("a", 9, Limits{})
		r.SetCausal(start, true)
		r.LinkUp(start, "b", RoleDirect)
		for _, f := range frames {
			if err := r.Step(start, "b", f); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/received")
}
