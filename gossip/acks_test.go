package gossip

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var ackSchedules = flag.Int("ack-schedules", tier.Size(6, 24), "number of random schedules to run in the acknowledgement test")

// acked returns the number of members that node i believes to have acknowledged its ops
// up to seq.
func (f *testCluster) acked(i int, seq uint64, synced bool) (n int) {
	a := f.nodes[i].acks.get(f.nodes[i].Replica().Inc())
	if a == nil {
		return 0
	}
	for _, row := range a.rows {
		if synced && row.Synced >= seq || !synced && row.Applied >= seq {
			n++
		}
	}
	return n
}

// putAsking writes key at node i and requests acknowledgements for the write.
func (f *testCluster) putAsking(i int, key string, synced bool) crdt.Dot {
	d := mustPut(f.t, f.nodes[i], f.now, key)
	f.nodes[i].AskAcks(f.now, d.Seq, synced)
	return d
}

// untilAcked runs the cluster until want members have acknowledged d, and returns the
// milliseconds that took. It fails the test after maxMs.
func (f *testCluster) untilAcked(i int, d crdt.Dot, synced bool, want, maxMs int) (ms int) {
	f.t.Helper()
	for ; f.acked(i, d.Seq, synced) < want; ms++ {
		if ms >= maxMs {
			f.t.Fatalf("%d of %d acknowledged %v after %d ms", f.acked(i, d.Seq, synced), want, d, ms)
		}
		f.run(1)
		f.check(i)
	}
	return ms
}

// check verifies that no member is recorded at node i as having more ops than it really
// has. In these tests a member loses ops only by restarting, which gives it a new
// incarnation.
func (f *testCluster) check(i int) {
	f.t.Helper()
	origin := f.nodes[i].Replica().Inc()
	a := f.nodes[i].acks.get(origin)
	if a == nil {
		return
	}
	for _, row := range a.rows {
		for _, r := range f.nodes {
			if r.Replica().Inc() != row.Member {
				continue
			}
			if has := r.Replica().Clock().Entry(origin).Prefix; row.Applied > has {
				f.t.Fatalf("%v acknowledged %d ops of %v, but has only %d", row.Member, row.Applied, origin, has)
			}
		}
		if row.Synced > row.Applied {
			f.t.Fatalf("Synced exceeds Applied: %+v", row)
		}
	}
}

// sync tells every replica that all its applied ops have been persisted.
func (f *testCluster) sync() {
	for _, r := range f.nodes {
		r.Synced(f.now, r.TakeUnsynced())
	}
}

func TestAcksInAMesh(t *testing.T) {
	f := newTestCluster(t, 9, 1, Limits{})
	before := f.ackStats()
	d := f.putAsking(0, "k", false)
	if ms := f.untilAcked(0, d, false, 8, 10); ms > 4 {
		t.Errorf("acknowledged after %d hops", ms)
	}
	f.nodes[0].AwaitAcks(f.now, nil)
	f.run(300)
	after := f.ackStats()
	if asks, acks := after.AsksSent-before.AsksSent, after.AcksSent-before.AcksSent; asks != 8 || acks != 8 {
		t.Errorf("%d requests and %d acknowledgements, want 8 of each", asks, acks)
	}
	if after.AsksRepeated != 0 {
		t.Errorf("the request was repeated %d times, want 0", after.AsksRepeated)
	}
}

func (f *testCluster) ackStats() (s Stats) {
	for _, r := range f.nodes {
		x := r.Stats()
		s.AsksSent += x.AsksSent
		s.AsksRepeated += x.AsksRepeated
		s.AcksSent += x.AcksSent
		s.DropAck += x.DropAck
		s.DropAsk += x.DropAsk
	}
	return s
}

func TestAcksInATree(t *testing.T) {
	f := newTestCluster(t, 40, 2, Limits{})
	f.learn(7)
	d := f.putAsking(7, "k", false)
	if ms := f.untilAcked(7, d, false, 39, 30); ms > 20 {
		t.Errorf("acknowledged after %d hops", ms)
	}
	f.nodes[7].AwaitAcks(f.now, nil)
	f.run(300)
	st := f.ackStats()
	if st.AsksSent > 60 || st.AcksSent > 39*6 || st.AsksRepeated > 0 {
		t.Errorf("too much traffic: %d requests, %d acknowledgements, %d repeats", st.AsksSent, st.AcksSent, st.AsksRepeated)
	}
}

// Acknowledgements are cumulative, so many writes need only a few.
func TestAcksAreCumulative(t *testing.T) {
	f := newTestCluster(t, 3, 3, Limits{})
	var last crdt.Dot
	for i := range 500 {
		last = f.putAsking(0, fmt.Sprint(i), false)
	}
	f.untilAcked(0, last, false, 2, 50)
	if st := f.ackStats(); st.AsksSent > 20 || st.AcksSent > 20 {
		t.Errorf("%d requests and %d acknowledgements for 500 writes, want at most 20 of each", st.AsksSent, st.AcksSent)
	}
}

func TestAcksCostNothingUnused(t *testing.T) {
	f := newTestCluster(t, 12, 4, Limits{})
	for i := range 50 {
		mustPut(t, f.nodes[i%12], f.now, fmt.Sprint(i))
		f.run(5)
	}
	f.run(2000)
	if st := f.ackStats(); st.AsksSent+st.AcksSent != 0 {
		t.Errorf("%d requests and %d acknowledgements, although no write asked for any", st.AsksSent, st.AcksSent)
	}
	for _, r := range f.nodes {
		if len(r.acks.origins) != 0 {
			t.Fatal("a request is tracked, although none was made")
		}
	}
}

// Ops after a gap are not acknowledged, because the missing op may never arrive.
func TestAcksStopAtAGap(t *testing.T) {
	r := newReplicator("a", 9, Limits{})
	r.LinkUp(start, "b", RoleDirect)
	w := newWriter(1)
	first, second := w.put(t, "k", ""), w.put(t, "l", "")
	e := crdt.NewEncoder()
	appendAckRequest(e, ackRequest{origin: 1, generation: 1, applied: 2, synced: 2})
	appendOp(e, second)
	mustStep(t, r, start, "b", e.Bytes())
	if dots := r.TakeUnsynced(); len(dots) > 0 || len(r.acks.get(1).rows) > 0 {
		t.Fatalf("acknowledged above a gap: %v, %v", dots, r.acks.get(1).rows)
	}
	mustStep(t, r, start, "b", encoded(first))
	if dots := r.TakeUnsynced(); len(dots) != 1 || len(r.acks.get(1).rows) != 1 || r.acks.get(1).rows[0].Ack != (Ack{9, 2, 0}) {
		t.Fatalf("%v, %v", dots, r.acks.get(1).rows)
	}
}

// An op is acknowledged as persisted only after the caller has called Synced.
func TestAcksRequireSynced(t *testing.T) {
	f := newTestCluster(t, 3, 5, Limits{})
	f.untilAcked(0, f.putAsking(0, "k", false), false, 2, 10)
	d := f.putAsking(0, "k", true)
	f.run(200)
	if n := f.acked(0, d.Seq, true); n != 0 {
		t.Fatalf("%d members acknowledged persistence before Synced was called", n)
	}
	if dots := f.nodes[1].TakeUnsynced(); len(dots) != 1 || dots[0] != d {
		t.Fatalf("TakeUnsynced() = %v, want the dot of the last put", dots)
	} else {
		f.nodes[1].Synced(f.now, dots)
	}
	f.untilAcked(0, d, true, 1, 10)
	f.sync()
	f.untilAcked(0, d, true, 2, 10)
	if dots := f.nodes[2].TakeUnsynced(); dots != nil {
		t.Fatalf("TakeUnsynced() = %v after Synced, want nil", dots)
	}
}

// A member that was partitioned away receives the op through anti-entropy and then
// acknowledges it.
func TestAcksAfterAntiEntropy(t *testing.T) {
	f := newTestCluster(t, 3, 6, Limits{RingOps: 1})
	f.cut(0, 2)
	f.cut(1, 2)
	d := f.putAsking(0, "k", false)
	f.untilAcked(0, d, false, 1, 50)
	mustPut(t, f.nodes[0], f.now, "other") // evicts the first op from the ring
	f.run(200)
	f.heal(1, 2, RoleDirect)
	f.untilSpread(d, 5000)
	if ms := f.untilAcked(0, d, false, 2, 5000); ms > 5 {
		t.Errorf("acknowledged %d ms after it arrived", ms) // the request was sent as soon as the link came up
	}
	if n := f.nodes[2].Stats().SessionsDone; n == 0 {
		t.Error("no anti-entropy round ran")
	}
}

// When queued ops are coalesced, the merged op still acknowledges all of them.
func TestAcksOfCoalescedOps(t *testing.T) {
	f := newTestCluster(t, 2, 7, Limits{})
	for i := range 40 { // make the queue long enough to coalesce
		mustPut(t, f.nodes[0], f.now, fmt.Sprint(i))
	}
	var d crdt.Dot
	for range 10 {
		d = f.putAsking(0, "k", false)
	}
	f.untilAcked(0, d, false, 1, 10)
	if n := f.nodes[0].Stats().OpsCoalesced; n == 0 {
		t.Error("nothing coalesced")
	}
}

// Acknowledgements still reach the origin if links on their return path break while
// they are in flight.
func TestAcksSurviveLinkFailures(t *testing.T) {
	f := newTestCluster(t, 40, 8, Limits{})
	f.learn(0)
	for round := range 20 {
		d := f.putAsking(0, fmt.Sprint("k", round), false)
		f.run(2)
		var cut [][2]int
		for i := 1 + round; i < 40; i += 10 { // cut the return link of every tenth node
			if a := f.nodes[i].acks.get(1); a != nil && a.parent != nil {
				for _, j := range f.peers[i] {
					if f.nodes[j].cfg.Self == a.parent.peer && !f.down[pair(i, j)] {
						f.cut(i, j)
						cut = append(cut, pair(i, j))
						break
					}
				}
			}
		}
		f.untilAcked(0, d, false, 39, 3000)
		f.nodes[0].AwaitAcks(f.now, nil)
		for _, p := range cut {
			f.heal(p[0], p[1], RoleTree)
		}
		f.run(60)
	}
}

// Under random frame loss, link failures and restarts, no member is ever credited with
// an op that it lacks. Once the faults stop, all members acknowledge.
func TestAcksUnderRandomFaults(t *testing.T) {
	for seed := range uint64(*ackSchedules) {
		ackSchedule(t, seed)
	}
}

func ackSchedule(t *testing.T, seed uint64) {
	nodes := 6 + int(seed%3)*17
	f := newTestCluster(t, nodes, seed, Limits{})
	rng := rand.New(rand.NewPCG(seed, 9))
	role := RoleTree
	if nodes <= 9 {
		role = RoleDirect
	}
	fresh := crdt.Inc(1000)
	origins := []int{0, nodes / 2}
	last := make(map[int]crdt.Dot)
	f.lost = func(int, int, []byte) bool { return rng.IntN(50) == 0 }
	for range 60 {
		i := rng.IntN(nodes)
		j := f.peers[i][rng.IntN(len(f.peers[i]))]
		switch rng.IntN(8) {
		case 0, 1:
			if f.down[pair(i, j)] {
				f.heal(i, j, role)
			} else {
				f.cut(i, j)
			}
		case 2:
			if i != origins[0] && i != origins[1] {
				fresh++
				f.restart(i, fresh, role, rng.IntN(2) == 0)
			}
		default:
			o := origins[rng.IntN(2)]
			last[o] = f.putAsking(o, fmt.Sprint("k", rng.IntN(20)), true)
		}
		f.run(rng.IntN(40))
		f.sync()
		f.check(origins[0])
		f.check(origins[1])
	}
	f.lost = nil
	for i := range f.nodes {
		for _, j := range f.peers[i] {
			if f.down[pair(i, j)] {
				f.heal(i, j, role)
			}
		}
	}
	for _, o := range origins {
		d, ok := last[o]
		for ms := 0; ok && f.missing(o, d) > 0; ms += 50 {
			if ms > 60_000 {
				t.Fatalf("seed %d: %d of %d have not acknowledged %v", seed, f.missing(o, d), nodes-1, d)
			}
			f.run(50)
			f.sync()
			f.check(o)
		}
	}
}

// missing returns the number of current members that have not acknowledged d to node o
// as persisted.
func (f *testCluster) missing(o int, d crdt.Dot) (n int) {
	a := f.nodes[o].acks.get(d.Inc)
	for i, r := range f.nodes {
		if i == o {
			continue
		}
		if row := a.row(r.Replica().Inc()); row == nil || row.Synced < d.Seq {
			n++
		}
	}
	return n
}

// restart replaces node i by a replicator with the incarnation inc. It keeps the old
// data unless empty is set.
func (f *testCluster) restart(i int, inc crdt.Inc, role Role, empty bool) {
	old := f.nodes[i]
	for _, j := range f.peers[i] {
		f.nodes[j].LinkDown(old.cfg.Self)
	}
	st := crdt.State{Inc: inc, Cells: crdt.NewMapCells()}
	if !empty {
		st.Clock, st.Pending = old.Replica().Clock().Clone(), old.Replica().Pending()
		for c := range old.Replica().Cells().(*crdt.MapCells).All() {
			st.Cells.Add(c)
		}
	}
	cells := st.Cells.(*crdt.MapCells)
	f.nodes[i] = New(Config{Self: old.cfg.Self, Rand: rand.New(rand.NewPCG(uint64(inc), 7))}, st, cells.All())
	for _, j := range f.peers[i] {
		if !f.down[pair(i, j)] {
			f.heal(i, j, role)
		}
	}
}

func TestAcksAreBounded(t *testing.T) {
	r := newReplicator("a", 1, Limits{})
	r.LinkUp(start, "b", RoleDirect)
	e := crdt.NewEncoder()
	for i := range maxAckOrigins + 10 {
		appendAckRequest(e, ackRequest{origin: crdt.Inc(100 + i), generation: 1, applied: 1})
	}
	for i := range maxAckRows + 10 {
		appendRows(e, crdt.Inc(100+maxAckOrigins), []Ack{{Member: crdt.Inc(1000 + i), Applied: 1}})
	}
	mustStep(t, r, start, "b", e.Bytes())
	if n := len(r.acks.origins); n != maxAckOrigins {
		t.Errorf("%d origins are tracked, want maxAckOrigins", n)
	}
	if st := r.Stats(); st.DropAsk != 10 || st.DropAck != 10 {
		t.Errorf("%d origins and %d rows dropped", st.DropAsk, st.DropAck)
	}
	rows := 0
	for ok := true; ok; {
		var frame []byte
		if frame, ok = r.NextFrame(start, "b", nil, 64<<10); len(frame) > 32<<10 {
			t.Fatalf("frame of %d bytes", len(frame))
		}
		rows++
	}
	if st := r.Stats(); st.AcksSent != maxAckRows {
		t.Errorf("%d rows sent in %d frames, want maxAckRows", st.AcksSent, rows)
	}
	r.Tick(start.Add(time.Duration(ackRequestTTL)))
	if n := len(r.acks.origins); n != 0 {
		t.Errorf("%d origins are still tracked after ackRequestTTL", n)
	}
}

func TestAckMessages(t *testing.T) {
	e := crdt.NewEncoder()
	appendAckRequest(e, ackRequest{origin: 7, generation: 3, applied: 10, synced: 9, flood: true})
	appendRows(e, 7, []Ack{{1, 10, 9}, {2, 8, 0}})
	d := crdt.NewDecoder()
	d.Reset(e.Bytes())
	if kind, n, err := decodeHeader(d); kind != kindAckRequest || n != 5 || err != nil {
		t.Fatal(kind, n, err)
	}
	if a, err := decodeAckRequest(d); err != nil || a != (ackRequest{7, 3, 10, 9, true}) {
		t.Fatal(a, err)
	}
	if kind, n, err := decodeHeader(d); kind != kindAcks || n != 2 || err != nil {
		t.Fatal(kind, n, err)
	}
	if origin, rows, err := decodeRows(d); err != nil || origin != 7 || len(rows) != 2 || rows[0] != (Ack{1, 10, 9}) || rows[1] != (Ack{2, 8, 0}) {
		t.Fatal(origin, rows, err)
	}
	d.Reset([]byte{7, 0x92, 1, 1}) // two thirds of a row
	if _, _, err := decodeRows(d); err == nil {
		t.Error("an incomplete row was accepted")
	}
}
