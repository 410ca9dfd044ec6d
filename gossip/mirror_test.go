package gossip

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

const testOrigin = crdt.Inc(77 << 22)

func newMirror(self PeerID, inc crdt.Inc) *Replicator {
	return New(Config{Self: self, Origin: testOrigin}, crdt.State{Inc: inc, Cells: crdt.NewMapCells()}, nil)
}

// A history generates the ops that a strong keyspace would feed to its mirrors.
type history struct {
	seq  uint64
	live map[string]uint64
}

func newHistory() *history { return &history{live: make(map[string]uint64)} }

func (w *history) op(now time.Time, key string, put bool) *crdt.Op {
	w.seq++
	dot, at := crdt.Dot{Inc: testOrigin, Seq: w.seq}, crdt.HLCAt(now.UnixMilli())
	op := &crdt.Op{Dot: dot, Key: key, HLC: at}
	if seq, ok := w.live[key]; ok {
		op.Removes = crdt.Dots{{Inc: testOrigin, Lo: seq, Hi: seq}}
	}
	delete(w.live, key)
	if put {
		op.Cell = &crdt.Cell{Key: key, Dot: dot, HLC: at, Kind: crdt.KindRegister}
		w.live[key] = w.seq
	}
	return op
}

func (w *history) put(now time.Time, key string) *crdt.Op    { return w.op(now, key, true) }
func (w *history) delete(now time.Time, key string) *crdt.Op { return w.op(now, key, false) }

func mustFeed(t testing.TB, r *Replicator, now time.Time, ops ...*crdt.Op) {
	t.Helper()
	if err := r.Feed(now, ops); err != nil {
		t.Fatal(err)
	}
}

// visibleSeq returns the sequence number of key's visible value in r, or 0 if there is
// none.
func visibleSeq(r *Replicator, key string) (seq uint64) {
	for _, c := range r.Replica().Cells().ByKey(key) {
		seq = max(seq, c.Dot.Seq)
	}
	return seq
}

// Ops that arrive out of order never bring back an older value of their key.
func TestMirrorShowsNothingOlder(t *testing.T) {
	w := newHistory()
	k := []*crdt.Op{
		w.put(start, "k"), w.put(start, "k"), w.delete(start, "k"), w.put(start, "k"), w.put(start, "k"), w.delete(start, "k"), w.put(start, "k"),
	}
	for _, c := range []struct {
		name  string
		order []int    // order of delivery, as 1-based op numbers
		want  []uint64 // visible sequence number of k after each delivery
	}{
		{"in order", []int{1, 2, 3, 4}, []uint64{1, 2, 0, 4}},
		{"a deletion overtakes puts", []int{1, 4, 6, 5, 2, 3}, []uint64{1, 4, 0, 0, 0, 0}},
		{"a deletion of a value that has not arrived", []int{1, 6, 2, 3, 4, 5, 7}, []uint64{1, 0, 0, 0, 0, 0, 7}},
		{"a put after the deletion", []int{1, 6, 7, 2, 5, 3, 4}, []uint64{1, 0, 7, 7, 7, 7, 7}},
		{"two deletions", []int{3, 6, 5, 2, 4, 1, 7}, []uint64{0, 0, 0, 0, 0, 0, 7}},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newMirror("a", 1), newMirror("b", 2)
			linkUp(start, a, b)
			pump(t, start, a, b)
			for i, n := range c.order {
				mustFeed(t, a, start, k[n-1])
				pump(t, start, a, b)
				for _, r := range []*Replicator{a, b} {
					if got := visibleSeq(r, "k"); got != c.want[i] {
						t.Fatalf("%s after %v: shows %d, want %d", r.cfg.Self, c.order[:i+1], got, c.want[i])
					}
				}
			}
			if len(c.order) == len(k) && (len(a.mirror.deleted) > 0 || a.replica.PendingLen() > 0) {
				t.Errorf("left over: %v, %v", a.mirror.deleted, a.replica.Pending())
			}
		})
	}
}

// A mirror ignores an older value that anti-entropy offers for a key that has since
// been deleted.
func TestMirrorRefusesLateCells(t *testing.T) {
	w := newHistory()
	one, two, missing, del := w.put(start, "x"), w.put(start, "k"), w.put(start, "k"), w.delete(start, "k")
	behind, ahead := newMirror("a", 1), newMirror("b", 2)
	mustFeed(t, behind, start, one, two)
	mustFeed(t, ahead, start, one, del)
	linkUp(start, behind, ahead)
	now := start
	for range 600 {
		now = now.Add(50 * time.Millisecond)
		tickAndPump(t, now, behind, ahead)
		if got := visibleSeq(ahead, "k"); got != 0 {
			t.Fatalf("deleted value %d is visible again", got)
		}
	}
	if ahead.Stats().SessionsDone == 0 || visibleSeq(behind, "k") != 0 {
		t.Fatalf("%d rounds; the lagging mirror shows %d", ahead.Stats().SessionsDone, visibleSeq(behind, "k"))
	}
	mustFeed(t, behind, now, missing)
	pump(t, now, behind, ahead)
	if a, b := behind.Replica(), ahead.Replica(); a.Clock().Entry(testOrigin).Prefix != 4 || !a.Clock().Equal(b.Clock()) || a.Cells().Len() != b.Cells().Len() {
		t.Error("the mirrors differ after anti-entropy")
	}
}

// Anti-entropy deletes a key's value while both sides lack older ops for that key.
// Those older values must not become visible, whether they arrive before or after the
// round. Op 1 puts x, ops 2 to 5 put k, and op 6 deletes k.
func TestMirrorShowsNothingOlderAfterAntiEntropy(t *testing.T) {
	for _, c := range []struct {
		name   string
		ours   []int  // ops that the local mirror has before the round
		theirs []int  // ops that the peer has, including the deletion of k
		after  []int  // ops that reach the local mirror after the round
		shows  uint64 // visible sequence number of k before the round
	}{
		{"an older put comes later", []int{1, 5}, []int{1, 5, 6}, []int{2, 3, 4}, 5},
		{"an older put came before", []int{1, 5, 2}, []int{1, 5, 6}, []int{3, 4}, 5},
		{"a put that was already deleted when it arrived", []int{1}, []int{1, 6}, []int{4, 5, 2, 3}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newHistory()
			ops := []*crdt.Op{w.put(start, "x"), w.put(start, "k"), w.put(start, "k"), w.put(start, "k"), w.put(start, "k"), w.delete(start, "k")}
			a, b := newMirror("a", 1), newMirror("b", 2)
			for _, n := range c.ours {
				mustFeed(t, a, start, ops[n-1])
			}
			for _, n := range c.theirs {
				mustFeed(t, b, start, ops[n-1])
			}
			if got := visibleSeq(a, "k"); got != c.shows {
				t.Fatalf("shows %d at first, want %d", got, c.shows)
			}
			linkUp(start, a, b)
			now := run(t, start, 5*time.Second, a, b)
			if got := visibleSeq(a, "k"); a.Stats().SessionsConcluded == 0 || got != 0 {
				t.Fatalf("shows %d after %d rounds, want 0 after at least one", got, a.Stats().SessionsConcluded)
			}
			newest := c.shows
			for _, n := range c.after {
				mustFeed(t, a, now, ops[n-1])
				got := visibleSeq(a, "k")
				if got > 0 && got < newest {
					t.Fatalf("shows %d after %d", got, newest)
				}
				newest = max(newest, got)
			}
			pump(t, now, a, b)
			for _, r := range []*Replicator{a, b} {
				if e := r.replica.Clock().Entry(testOrigin); e.Prefix != 6 || r.replica.Cells().Len() != 1 || r.replica.PendingLen() > 0 || len(r.mirror.deleted) > 0 {
					t.Errorf("%s at the end: %+v, %d cells, pending %v, deleted %v", r.cfg.Self, e, r.replica.Cells().Len(), r.replica.Pending(), r.mirror.deleted)
				}
			}
		})
	}
}

// Three mirrors receive ops in random order and reconcile in pairs. None ever shows an
// older value of a key after a newer one, and all end in the source's final state.
func TestMirrorsShowNothingOlder(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		w, now := newHistory(), start
		keys := []string{"x", "y", "z"}
		var ops []*crdt.Op
		for range 3 + rng.IntN(14) {
			key := keys[rng.IntN(len(keys))]
			_, live := w.live[key]
			ops = append(ops, w.op(now, key, !live || rng.IntN(3) > 0))
		}
		all := []*Replicator{newMirror("a", 1), newMirror("b", 2), newMirror("c", 3)}
		newest := make(map[string]uint64) // newest sequence number seen, by mirror and key
		look := func() {
			for _, r := range all {
				for _, key := range keys {
					at, seq := string(r.cfg.Self)+key, visibleSeq(r, key)
					if seq > 0 && seq < newest[at] {
						t.Fatalf("seed %d: %s shows %d of %s after %d", seed, r.cfg.Self, seq, key, newest[at])
					}
					newest[at] = max(newest[at], seq)
				}
			}
		}
		for range 4 {
			for _, r := range all {
				for range rng.IntN(4) {
					mustFeed(t, r, now, ops[rng.IntN(len(ops))])
					look()
				}
			}
			i := rng.IntN(3)
			a, b := all[i], all[(i+1)%3]
			linkUp(now, a, b)
			now = run(t, now, 3*time.Second, a, b)
			a.LinkDown(b.cfg.Self)
			b.LinkDown(a.cfg.Self)
			look()
		}
		for _, r := range all {
			for _, i := range rng.Perm(len(ops)) {
				mustFeed(t, r, now, ops[i])
				look()
			}
			for _, key := range keys {
				if seq := visibleSeq(r, key); seq != w.live[key] {
					t.Fatalf("seed %d: %s ends with %d of %s, want %d", seed, r.cfg.Self, seq, key, w.live[key])
				}
			}
		}
	}
}

// With three feeders and two other mirrors, each op is sent once to each of the two,
// and never to a feeder.
func TestMirrorSendsEachOpOnce(t *testing.T) {
	for _, role := range []Role{RoleDirect, RoleTree} {
		t.Run(role.String(), func(t *testing.T) {
			var all []*Replicator
			for i := range 5 {
				all = append(all, newMirror(PeerID(fmt.Sprint(i)), crdt.Inc(i+1)))
			}
			for _, a := range all {
				for _, b := range all {
					if a != b {
						a.LinkUp(start, b.cfg.Self, role)
					}
				}
			}
			w, now := newHistory(), start
			var ops []*crdt.Op
			sent := func() (n int64) {
				for _, r := range all {
					n += r.Stats().OpsSent
				}
				return n
			}
			round := func() {
				op := w.put(now, fmt.Sprint(w.seq%10))
				ops = append(ops, op)
				for i := range 3 { // all feeders apply the same log, the third one 200 ms late
					if i == 2 {
						if len(ops) <= 20 {
							continue
						}
						op, ops = ops[0], ops[1:]
					}
					mustFeed(t, all[i], now, op)
					pump(t, now, all...)
				}
				now = now.Add(10 * time.Millisecond)
				tickAndPump(t, now, all...)
			}
			for i := range 400 { // warm up until the trees have formed and repeated PRUNEs have taken effect
				if i == 150 { // reset some links, so that they must be pruned again
					for _, r := range all[:4] {
						r.LinkUp(now, all[4].cfg.Self, role)
						all[4].LinkUp(now, r.cfg.Self, role)
						if r != all[2] {
							r.LinkUp(now, all[2].cfg.Self, role)
							all[2].LinkUp(now, r.cfg.Self, role)
						}
					}
				}
				round()
			}
			before := sent()
			for range 100 {
				round()
			}
			if got := sent() - before; got > 210 {
				t.Errorf("%d ops sent, want 2 for each of 100", got)
			}
			for _, r := range all {
				if got := r.MirrorPosition().Seq; got+20 < w.seq {
					t.Errorf("%s is at %d of %d", r.cfg.Self, got, w.seq)
				}
			}
		})
	}
}

// A feeder whose own source has stalled receives the ops from its peers.
func TestMirrorStalledFeeder(t *testing.T) {
	all := []*Replicator{newMirror("a", 1), newMirror("b", 2)}
	linkUp(start, all...)
	w, now := newHistory(), start
	for i := range 500 {
		op := w.put(now, "k")
		mustFeed(t, all[0], now, op)
		if i < 100 {
			mustFeed(t, all[1], now, op)
		}
		now = now.Add(20 * time.Millisecond)
		tickAndPump(t, now, all...)
	}
	if got := all[1].MirrorPosition().Seq; got+10 < w.seq {
		t.Errorf("at %d of %d", got, w.seq)
	}
	if s := all[1].Stats(); s.SessionsDone > 1 {
		t.Errorf("%d anti-entropy rounds", s.SessionsDone)
	}
}

// A feeder that skips an op but keeps receiving later ones requests the missing op from
// its peers.
func TestMirrorFeederWithAGap(t *testing.T) {
	lim := Limits{SummaryEvery: time.Hour} // keep anti-entropy from repairing the gap
	a := New(Config{Self: "a", Origin: testOrigin, Limits: lim}, crdt.State{Inc: 1, Cells: crdt.NewMapCells()}, nil)
	b := New(Config{Self: "b", Origin: testOrigin, Limits: lim}, crdt.State{Inc: 2, Cells: crdt.NewMapCells()}, nil)
	linkUp(start, a, b)
	pump(t, start, a, b)
	w, now := newHistory(), start
	for i := range 400 {
		op := w.put(now, "k")
		if i != 100 {
			mustFeed(t, b, now, op)
		}
		mustFeed(t, a, now, op)
		now = now.Add(20 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
		if i == 100 { // b pruned the link long ago
			if n := a.links["b"].ops.Len(); n > 0 {
				t.Fatalf("%d ops are pushed to a feeder", n)
			}
		}
		pump(t, now, a, b)
	}
	if got := b.MirrorPosition().Seq; got != w.seq {
		t.Errorf("at %d of %d", got, w.seq)
	}
}

// After a restore, the mirror of an old node can have the same ID as those of the new cluster.
func TestMirrorOfAnotherOriginDeletesNothing(t *testing.T) {
	current := newMirror("a", 1)
	old := New(Config{Self: "b", Origin: testOrigin + 1}, crdt.State{Inc: 2, Cells: crdt.NewMapCells()}, nil)
	mustFeed(t, current, start, newHistory().put(start, "k"))
	linkUp(start, current, old)
	for i := range 600 {
		tickAndPump(t, start.Add(time.Duration(i)*100*time.Millisecond), current, old)
	}
	if visibleSeq(current, "k") != 1 || old.Stats().DropForeign == 0 {
		t.Errorf("the key has the value of op %d, and %d cells were rejected; want op 1, and a rejection", visibleSeq(current, "k"), old.Stats().DropForeign)
	}
}

func TestMirrorRejectsForeignData(t *testing.T) {
	m, plain := newMirror("a", 1), newReplicator("b", 2, Limits{})
	m.LinkUp(start, "b", RoleDirect)
	plain.LinkUp(start, "a", RoleDirect)
	mustPut(t, plain, start, "k")
	pump(t, start, m, plain)
	for i := range 40 { // let anti-entropy offer the cell too
		now := start.Add(time.Duration(i) * 100 * time.Millisecond)
		tickAndPump(t, now, m, plain)
	}
	if n := m.Replica().Cells().Len(); n != 0 {
		t.Errorf("%d cells", n)
	}
	if m.Stats().DropForeign < 2 {
		t.Errorf("%d counted", m.Stats().DropForeign)
	}
	bad := newHistory().put(start, "k")
	bad.Removes = crdt.Dots{{Inc: 3, Lo: 1, Hi: 1}}
	if err := m.Feed(start, []*crdt.Op{newHistory().put(start, "k"), bad}); !errors.Is(err, ErrForeign) || m.Replica().Cells().Len() != 0 {
		t.Errorf("Feed with a foreign op: %v, %d cells", err, m.Replica().Cells().Len())
	}
	if err := plain.Feed(start, []*crdt.Op{newHistory().put(start, "k")}); !errors.Is(err, ErrForeign) {
		t.Errorf("Feed on a keyspace that is not a mirror: %v", err)
	}
	if _, err := plain.BeginState(); !errors.Is(err, ErrForeign) {
		t.Errorf("BeginState on a keyspace that is not a mirror: %v", err)
	}
	if err := m.EndState(start, 1, nil, nil); !errors.Is(err, ErrFeed) {
		t.Errorf("EndState without BeginState: %v", err)
	}
}

// feedState loads a snapshot into r. live maps the snapshot's keys to their sequence
// numbers, as of op seq. between is called before and after the cells are supplied.
func feedState(t testing.TB, r *Replicator, seq uint64, live map[string]uint64, between func()) {
	t.Helper()
	before, err := r.BeginState()
	if err != nil {
		t.Fatal(err)
	}
	holds := func(c *crdt.Cell) bool { return live[c.Key] == c.Dot.Seq }
	between()
	for key, s := range live {
		if before.Knows(s) {
			continue
		}
		c := &crdt.Cell{Key: key, Dot: crdt.Dot{Inc: testOrigin, Seq: s}, Kind: crdt.KindRegister}
		if err := r.SupplyState(start, []*crdt.Cell{c}); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(r.mirror.load.arrived); n > 2 {
		t.Errorf("%d cells arrived from elsewhere", n)
	}
	dead := before.Dead(seq, holds)
	between()
	if err := r.EndState(start, seq, dead, holds); err != nil {
		t.Fatal(err)
	}
}

// Loading a snapshot replaces all older data, however much that deletes, and keeps
// newer data. It also handles ops that arrive during the load.
func TestMirrorSnapshotLoad(t *testing.T) {
	w := newHistory()
	var ops []*crdt.Op
	for i := range 5000 {
		ops = append(ops, w.put(start, fmt.Sprintf("old%d", i)))
	}
	r := newMirror("a", 1)
	mustFeed(t, r, start, ops[:4000]...)
	for i := range 4990 { // more deletions than the circuit breaker would allow
		ops = append(ops, w.delete(start, fmt.Sprintf("old%d", i)))
	}
	seq, live := w.seq, map[string]uint64{}
	maps.Copy(live, w.live)
	late := ops[4500] // a put that the snapshot has already deleted
	newer := []*crdt.Op{w.put(start, "new"), w.put(start, "old4999")}
	turn := 0
	feedState(t, r, seq, live, func() {
		turn++
		mustFeed(t, r, start, late)
		mustFeed(t, r, start, newer[turn-1])
	})
	if got := r.Replica().Cells().Len(); got != len(w.live) {
		t.Errorf("%d cells, want %d", got, len(w.live))
	}
	for key, s := range w.live {
		if got := visibleSeq(r, key); got != s {
			t.Errorf("%s shows %d, want %d", key, got, s)
		}
	}
	if p := r.MirrorPosition(); p.Seq != w.seq {
		t.Errorf("at %d of %d", p.Seq, w.seq)
	}
	feedState(t, r, 4000, map[string]uint64{"old1": 2}, func() {}) // load an older snapshot
	if got := r.Replica().Cells().Len(); got != len(w.live) || r.replica.PendingLen() > 0 {
		t.Errorf("after an older snapshot: %d cells, want %d", got, len(w.live))
	}
}

func TestMirrorPosition(t *testing.T) {
	a, b := newMirror("a", 1), newMirror("b", 2)
	if got := newReplicator("c", 3, Limits{}).MirrorPosition(); got != (MirrorPosition{}) {
		t.Errorf("position of a keyspace that is not a mirror: %+v", got)
	}
	linkUp(start, a, b)
	pump(t, start, a, b)
	w := newHistory()
	at := func(s int) time.Time { return start.Add(time.Duration(s) * time.Second) }
	ms := func(s int) crdt.HLC { return crdt.HLCAt(at(s).UnixMilli()) }
	mustFeed(t, a, at(1), w.put(start, "k"))
	a.Announce(at(1), 1, 2)
	pump(t, at(1), a, b)
	if got, want := b.MirrorPosition(), (MirrorPosition{1, 1, Position{1, 2, ms(1)}}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	a.Announce(at(2), 5, 7) // a position whose ops have not arrived yet
	pump(t, at(2), a, b)
	a.Announce(at(3), 6, 8)
	pump(t, at(3), a, b)
	if got, want := b.MirrorPosition(), (MirrorPosition{1, 6, Position{1, 2, ms(1)}}); got != want {
		t.Errorf("behind: got %+v, want %+v", got, want)
	}
	for range 4 {
		mustFeed(t, b, at(3), w.put(start, "k"))
	}
	if got, want := b.MirrorPosition(), (MirrorPosition{5, 6, Position{5, 7, ms(2)}}); got != want {
		t.Errorf("closer: got %+v, want %+v", got, want)
	}
	b.Announce(at(2), 5, 7) // an old position, which is ignored
	mustFeed(t, b, at(3), w.put(start, "k"))
	b.Announce(start, 7, 9) // a different feeder, whose clock is behind
	mustFeed(t, b, at(3), w.put(start, "k"))
	if got, want := b.MirrorPosition(), (MirrorPosition{7, 7, Position{7, 9, ms(3)}}); got != want {
		t.Errorf("another feeder: got %+v, want %+v", got, want)
	}
	for i := range uint64(10 * maxPendingPositions) { // many positions that the mirror does not reach
		b.Announce(at(4), 100+i, i)
	}
	if n := len(b.mirror.pending); n > maxPendingPositions {
		t.Errorf("%d positions are waited for", n)
	}
	if p := b.mirror.pending; p[len(p)-1].Seq != 99+10*maxPendingPositions || p[0].Seq != 100 || !slices.IsSortedFunc(p, func(x, y Position) int { return int(x.Seq) - int(y.Seq) }) {
		t.Errorf("waiting: %v", p)
	}
}

// Position announcements reach all nodes of a sparse topology.
func TestMirrorPositionInATree(t *testing.T) {
	f := newTestCluster(t, 40, 1, Limits{})
	for _, r := range f.nodes {
		r.mirror.origin = testOrigin
	}
	for range 5 {
		f.nodes[0].Announce(f.now, 9, 4)
		f.run(1000)
	}
	for _, r := range f.nodes {
		if got := r.MirrorPosition().Newest; got != 9 {
			t.Errorf("%s knows of %d", r.cfg.Self, got)
		}
		links := int64(len(r.sortedLinks))
		if r != f.nodes[0] {
			links-- // a position is not sent back on the link that delivered it
		}
		if got := r.Stats().BeaconsSent; got > 5*links {
			t.Errorf("%s sent %d over %d links", r.cfg.Self, got, links)
		}
	}
}

// Positions settle on a spanning tree, and find another one if a node stops without notice.
func TestMirrorPositionsFollowATree(t *testing.T) {
	const n = 40
	f := newTestCluster(t, n, 1, Limits{})
	f.stepSize = 5 * time.Millisecond
	for _, r := range f.nodes {
		r.mirror.origin = testOrigin
	}
	hung := -1
	f.lost = func(from, to int, _ []byte) bool { return from == hung || to == hung }
	var seq uint64
	announce := func(times int) (sent int64) {
		sent = -f.total().BeaconsSent
		for range times {
			seq++
			f.nodes[0].Announce(f.now, seq, 0)
			f.run(100)
			for i, r := range f.nodes {
				if age := f.now.Sub(time.UnixMilli(r.mirror.newest.At.WallMs())); i != hung && age > 2*time.Second {
					t.Fatalf("the position of node %d is %v old", i, age)
				}
			}
		}
		return sent + f.total().BeaconsSent
	}
	announce(2)
	if sent := announce(10); sent > 10*n {
		t.Errorf("10 positions took %d messages to reach %d nodes", sent, n)
	}
	hung = f.peers[0][0]
	announce(10)
	if sent := announce(10); sent > 15*n {
		t.Errorf("after a failure, 10 positions took %d messages to reach %d nodes", sent, n)
	}
}

// A link that only one end has pruned from the tree of positions does not carry duplicates forever.
func TestMirrorPositionsPruneBothEndsOfALink(t *testing.T) {
	const n = 40
	f := newTestCluster(t, n, 1, Limits{})
	f.stepSize = 10 * time.Millisecond
	for _, r := range f.nodes {
		r.mirror.origin = testOrigin
	}
	announce := func(times int) (sent int64) {
		before := f.total().BeaconsSent
		for range times {
			f.nodes[0].Announce(f.now, 0, 0)
			f.run(60)
		}
		return f.total().BeaconsSent - before
	}
	announce(2)
	if sent := announce(3); sent > 3*n {
		t.Errorf("3 positions took %d messages to reach %d nodes", sent, n)
	}
	for _, r := range f.nodes { // as if one end of each link had asked for a position that was merely late
		for _, l := range r.sortedLinks {
			l.skipsPositions = l.skipsPositions && l.initiator
		}
	}
	announce(1)
	if sent := announce(1); sent > n {
		t.Errorf("after a delay, a position took %d messages to reach %d nodes", sent, n)
	}
}

// A new mirror need not wait for the next announcement, and takes the age of an earlier one
// neither for lag nor, if it is overdue, for a sign of life.
func TestNewMirrorGetsTheLastPosition(t *testing.T) {
	for age, want := range map[time.Duration]uint64{time.Second: 7, time.Minute: 0} {
		a, b := newMirror("a", 1), newMirror("b", 2)
		a.Announce(start, 0, 7)
		linkUp(start.Add(age), a, b)
		pump(t, start.Add(age), a, b)
		if lag, _ := b.Lags(1); b.MirrorPosition().Reached.Revision != want || lag.Recent > 0 {
			t.Errorf("after %v: %+v and lag %+v; want revision %d and no lag", age, b.MirrorPosition(), lag, want)
		}
	}
}

// A broken tree is repaired in time, even though the new leader's clock is behind that of the
// old one, or the nodes have been asking for a position for long.
func TestMirrorPositionsRecoverAfterAnElection(t *testing.T) {
	for name, c := range map[string]struct{ skew, gap time.Duration }{"slow clock": {skew: time.Minute}, "long outage": {gap: 12 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			f := newTestCluster(t, 40, 1, Limits{})
			f.stepSize = 5 * time.Millisecond
			for _, r := range f.nodes {
				r.mirror.origin = testOrigin
			}
			var seq uint64
			announce := func(times int, skew time.Duration) {
				for range times {
					seq++
					leader := f.nodes[0]
					leader.recordPosition(Position{Seq: seq, At: crdt.HLCAt(f.now.Add(-skew).UnixMilli())})
					for _, l := range leader.sortedLinks {
						leader.sendPosition(l)
					}
					f.run(100)
				}
			}
			announce(2, 0)
			f.run(int(c.gap / f.stepSize))
			if c.gap > 0 {
				announce(1, 0)
			}
			hung := f.peers[0][0]
			f.lost = func(from, to int, _ []byte) bool { return from == hung || to == hung }
			before := seq
			announce(4, c.skew)
			for i, r := range f.nodes {
				if i != hung && r.mirror.newest.Seq <= before {
					t.Errorf("node %d has had no position for 2 s", i)
				}
			}
		})
	}
}
