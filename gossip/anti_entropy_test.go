package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// carry moves one frame of at most limit bytes from a to b.
func carry(t testing.TB, now time.Time, a, b *Replicator, limit int) bool {
	t.Helper()
	frame, ok := a.NextFrame(now, b.cfg.Self, nil, limit)
	if ok {
		mustStep(t, b, now, a.cfg.Self, frame)
	}
	return ok
}

func equalRoots(t testing.TB, a, b *Replicator) {
	t.Helper()
	da, ca := a.Root()
	db, cb := b.Root()
	if da != db || ca != cb {
		t.Fatalf("roots differ: %v %v, %v %v", da, ca, db, cb)
	}
}

// live reports whether r holds the cell with dot d.
func live(r *Replicator, d crdt.Dot) bool { return r.Replica().Cells().ByDot(d) != nil }

// encoded returns a frame that contains only op.
func encoded(op *crdt.Op) []byte {
	e := crdt.NewEncoder()
	e.Reset(nil)
	appendOp(e, op)
	return e.Bytes()
}

func TestAntiEntropyOfLargeReplicas(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	for i := range 20_000 {
		d := mustPut(t, a, start, fmt.Sprint("a", i))
		if i%2 == 0 {
			_ = b.Replica().Apply(&crdt.Op{Dot: d, Key: fmt.Sprint("a", i), Cell: a.Replica().Cells().ByDot(d)})
		}
	}
	b = New(Config{Self: "b"}, crdt.State{Inc: 2, Cells: b.Replica().Cells(), Clock: b.Replica().Clock()},
		b.Replica().Cells().(*crdt.MapCells).All())
	for i := range 100 {
		mustPut(t, b, start, fmt.Sprint("b", i))
	}
	linkUp(start, a, b)
	now := start
	for range 100 {
		pump(t, now, a, b)
		now = now.Add(50 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
	}
	equalRoots(t, a, b)
	if st := a.Stats(); st.Cells != 20_100 || st.SessionsDone != 1 || st.SessionsConcluded != 1 || st.CellsDropped != 0 {
		t.Fatalf("stats %+v", st)
	}
}

// A cell received through anti-entropy is readable at once, but its dot enters the
// clock only when the round concludes. A cell that arrives as an op during the round is
// dropped at the end if the peer has deleted it.
func TestClockIsMergedOnlyAtConclusion(t *testing.T) {
	a, b, origin := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newWriter(7)
	dead := origin.put(t, "dead", "")
	kill := origin.Delete("dead", 1)[0]
	b.LinkUp(start, "origin", RoleDirect)
	for _, op := range []*crdt.Op{dead, kill} {
		mustStep(t, b, start, "origin", encoded(op))
	}
	for i := range 2_000 {
		mustPut(t, b, start, fmt.Sprint("b", i))
		mustPut(t, a, start, fmt.Sprint("a", i))
	}
	b.ring.reset() // so that b pushes no first ops
	linkUp(start, a, b)
	a.LinkUp(start, "origin", RoleDirect)
	for a.Stats().CellsProvided == 0 {
		if !carry(t, start, a, b, 2_000) && !carry(t, start, b, a, 2_000) {
			t.Fatal("the round is stuck")
		}
	}
	if n := a.Replica().Clock().Len(); n != 1 {
		t.Fatalf("the clock has %d incarnations during the round, want 1", n)
	}
	mustStep(t, a, start, "origin", encoded(dead))
	if !live(a, dead.Dot) || a.Stats().SessionsConcluded != 0 {
		t.Fatal("the late op was not applied during the round")
	}
	mustPut(t, a, start, "during")
	now := start
	for a.Stats().SessionsDone == 0 || b.Stats().SessionsDone == 0 {
		pump(t, now, a, b)
		now = now.Add(50 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
	}
	if live(a, dead.Dot) {
		t.Fatal("a cell that the peer had deleted survived the round")
	}
	pump(t, now, a, b)
	equalRoots(t, a, b)
}

// Anti-entropy messages from an earlier link have no effect on its replacement.
func TestRoundEndsWithItsLink(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	mustPut(t, a, start, "k")
	linkUp(start, a, b)
	for a.Stats().SessionsOpened == 0 {
		carry(t, start, b, a, 1<<16)
		if a.Stats().SessionsOpened == 0 {
			carry(t, start, a, b, 1<<16)
		}
	}
	hello, _ := a.NextFrame(start, "b", nil, 1<<16) // a's hello and the first message of the round
	mustStep(t, b, start, "a", hello)
	if b.Stats().SessionsAccepted != 1 {
		t.Fatal("the round did not start")
	}
	linkUp(start, a, b)
	if a.Stats().Sessions+b.Stats().Sessions != 0 || b.Stats().SessionsLost != 1 {
		t.Fatalf("a round survived its link: %+v", b.Stats())
	}
	carry(t, start, a, b, 1<<16)
	accepted := b.Stats().SessionsAccepted
	mustStep(t, b, start, "a", hello)
	if st := b.Stats(); st.SessionsAccepted != accepted && st.DropStaleSession == 0 {
		t.Fatalf("a message from an earlier link started a round: %+v", st)
	}
	now := start
	for range 20 {
		pump(t, now, a, b)
		now = now.Add(100 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
	}
	equalRoots(t, a, b)
}

func TestStaleTokenIsDropped(t *testing.T) {
	b := newReplicator("b", 2, Limits{})
	b.LinkUp(start, "a", RoleDirect)
	e := crdt.NewEncoder()
	e.Reset(nil)
	appendRoundMessage(e, envelope{link: 5, id: 1}, []byte{1})
	if err := b.Step(start, "a", e.Bytes()); err != nil || b.Stats().DropBeforeHello != 1 {
		t.Fatalf("before the hello: %v", err)
	}
	e.Reset(nil)
	appendUints[uint64](e, kindHello, 5, 0, 1, 0)
	appendRoundMessage(e, envelope{link: 5, id: 1}, []byte{1})
	appendUints[uint64](e, kindAbort, 5, 1)
	appendUints[uint64](e, kindBusy, 1, 1)
	mustStep(t, b, start, "a", e.Bytes())
	if st := b.Stats(); st.DropStaleSession != 3 || st.SessionsAccepted != 0 {
		t.Fatalf("%d dropped, %d accepted", st.DropStaleSession, st.SessionsAccepted)
	}
}

func TestOverflowStartsRoundAtOnce(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{QueueRefs: 50}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	pump(t, start, a, b)
	for i := range 200 {
		mustPut(t, a, start, fmt.Sprint(i))
	}
	if st := a.Stats(); st.Overflows == 0 || st.LinksBehind != 1 || st.QueuedOps > 50 {
		t.Fatalf("stats %+v", st)
	}
	pump(t, start, a, b)
	a.Tick(start) // only Step and Tick finish a round
	b.Tick(start)
	if st := a.Stats(); st.SessionsOpened != 1 || st.SessionsDone != 1 || st.LinksBehind != 0 {
		t.Fatalf("stats %+v", st)
	}
	equalRoots(t, a, b)
}

func TestBusyRoundIsRetried(t *testing.T) {
	hub := newReplicator("z", 9, Limits{})
	peers := []*Replicator{newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newReplicator("c", 3, Limits{})}
	mustPut(t, hub, start, "hub")
	for _, p := range peers {
		for i := range 300 {
			mustPut(t, p, start, fmt.Sprint(p.cfg.Self, i))
		}
		linkUp(start, hub, p)
	}
	// All three peers start a round before any of the rounds can finish.
	for _, p := range peers {
		carry(t, start, p, hub, 1<<16)
		carry(t, start, hub, p, 1<<16)
		carry(t, start, p, hub, 1<<16)
	}
	if st := hub.Stats(); st.SessionsAccepted != 2 || st.Sessions != 2 {
		t.Fatalf("%d accepted", st.SessionsAccepted)
	}
	now := start
	for range 40 { // 2 s
		for _, p := range peers {
			pump(t, now, hub, p)
		}
		now = now.Add(50 * time.Millisecond)
		hub.Tick(now)
		for _, p := range peers {
			p.Tick(now)
		}
	}
	if st := hub.Stats(); st.BusySent == 0 || st.Cells != 901 {
		t.Fatalf("%d times busy, %d cells", st.BusySent, st.Cells)
	}
	if peers[2].Stats().BusyReceived == 0 || peers[2].Stats().SessionsDone == 0 {
		t.Fatalf("stats %+v", peers[2].Stats())
	}
}

func TestIdleRoundTimesOut(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	mustPut(t, a, start, "k")
	mustPut(t, b, start, "l") // if b were empty, a would wait for b to choose a bootstrap source
	linkUp(start, a, b)
	carry(t, start, b, a, 1<<16)
	if a.Stats().Sessions != 1 {
		t.Fatal("no round started")
	}
	for ok := true; ok; { // discard the frames
		_, ok = a.NextFrame(start, "b", nil, 1<<16)
	}
	a.Tick(start.Add(9 * time.Second))
	if a.Stats().Sessions != 1 {
		t.Fatal("the round timed out too early")
	}
	now := start.Add(10 * time.Second)
	a.Tick(now)
	if st := a.Stats(); st.Sessions != 0 || st.SessionsTimedOut != 1 || st.SessionsAborted != 1 {
		t.Fatalf("stats %+v", st)
	}
	a.Tick(now.Add(time.Second)) // requests a fresh summary before retrying
	pump(t, now.Add(time.Second), a, b)
	if a.Stats().SessionsOpened != 2 {
		t.Fatal("the round was not retried")
	}
}

// The circuit breaker keeps a peer that lost its cells but kept its clock from deleting
// ours, until no other peer is left that could contradict it.
func TestBreakerBlocksEmptiedPeer(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	for i := range 3_000 {
		mustPut(t, a, start, fmt.Sprint(i))
	}
	clock := a.Replica().Clock().Clone()
	b := New(Config{Self: "b"}, crdt.State{Inc: 2, Cells: crdt.NewMapCells(), Clock: clock}, nil)
	linkUp(start, a, b)
	now := start
	run := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); now = now.Add(50 * time.Millisecond) {
			tickAndPump(t, now, a, b)
		}
	}
	run(9 * time.Second)
	if st := a.Stats(); st.Cells != 3_000 || st.FuseBlown == 0 || st.FuseHeld != 3_000 {
		t.Fatalf("after 9 s: %d cells, %d rounds blocked, %d deletions blocked", st.Cells, st.FuseBlown, st.FuseHeld)
	}
	third := newReplicator("c", 3, Limits{})
	a.LinkUp(now, "c", RoleDirect)
	run(20 * time.Second)
	if st := a.Stats(); st.Cells != 3_000 {
		t.Fatalf("%d cells, want 3000 while another peer could still be asked", st.Cells)
	}
	a.LinkDown(third.cfg.Self)
	run(30 * time.Second)
	if st := a.Stats(); st.Cells != 0 || st.FuseReleased != 1 || st.FuseHeld != 0 {
		t.Fatalf("in the end: %d cells, %d mass deletions allowed; want 0 and 1", st.Cells, st.FuseReleased)
	}
	equalRoots(t, a, b)
}

// Closing an incarnation reaches peers through the clock. A writer whose own
// incarnation was closed must take a new one.
func TestCloseSpreads(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	linkUp(start, a, b)
	mustPut(t, a, start, "k")
	pump(t, start, a, b)
	if !b.CloseInc(99) || b.CloseInc(99) {
		t.Fatal("CloseInc must return true only the first time")
	}
	now := run(t, start, 5*time.Second, a, b)
	if !a.Replica().Clock().Entry(99).Closed {
		t.Fatal("the peer did not learn of the close")
	}
	equalRoots(t, a, b)
	b.CloseInc(1) // wrongly close a's current incarnation
	now = run(t, now, 5*time.Second, a, b)
	if _, err := a.Put(now, crdt.Write{Key: "k", Kind: crdt.KindRegister}); err != ErrRenew || !a.Lost() {
		t.Fatalf("write under a closed incarnation: %v", err)
	}
	a.Renew(100)
	mustPut(t, a, now, "k")
}

// A clock with an impossibly high sequence number is corrupt and is not merged.
// Otherwise all future writes of that incarnation would look like duplicates.
func TestImplausibleClockIsNotMerged(t *testing.T) {
	a := newReplicator("a", 1, Limits{})
	damaged := crdt.NewClock()
	damaged.Set(3, crdt.Entry{Prefix: 1 << 60})
	b := New(Config{Self: "b"}, crdt.State{Inc: 2, Cells: crdt.NewMapCells(), Clock: damaged}, nil)
	mustPut(t, a, start, "k")
	linkUp(start, a, b)
	runTicks(t, start, 5*time.Second, a, b)
	if e := a.Replica().Clock().Entry(3); e.Max() != 0 {
		t.Errorf("the corrupt clock entry was merged: %+v", e)
	}
	if a.Stats().SessionsAborted == 0 {
		t.Error("the round was not aborted")
	}
}

// Each joining node has written before it has a link, so its write spreads only by rounds.
func TestJoinsShareRounds(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	a.LinkUp(start, "b", RoleTree)
	b.LinkUp(start, "a", RoleTree)
	const joins = 100
	now := start
	for i := range joins {
		now = now.Add(50 * time.Millisecond)
		c := newReplicator(PeerID(fmt.Sprint("c", i)), crdt.Inc(10+i), Limits{})
		mustPut(t, c, now, string(c.cfg.Self))
		a.LinkUp(now, c.cfg.Self, RoleQuiet)
		c.LinkUp(now, "a", RoleQuiet)
		tickAndPump(t, now, a, b, c)
		tickAndPump(t, now, a, b, c)
		a.LinkDown(c.cfg.Self)
	}
	tickAndPump(t, now.Add(time.Duration(rounds.MinCooldown)), a, b)
	if cells, rounds := b.Replica().Cells().Len(), b.Stats().SessionsDone; cells != joins || rounds > 6 {
		t.Errorf("%d of %d cells arrived in %d rounds, want all in at most 6", cells, joins, rounds)
	}
}
