package gossip

import (
	"cmp"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// A testCluster is a set of replicators linked in a computed topology. A frame takes
// one step to arrive. Each link preserves order, but different links are served in
// random order.
type testCluster struct {
	t        testing.TB
	now      time.Time
	steps    int
	stepSize time.Duration // virtual time per step
	rng      *rand.Rand
	nodes    []*Replicator
	members  []overlay.Member
	peers    [][]int // neighbors of each node
	down     map[[2]int]bool
	lost     func(from, to int, frame []byte) bool
}

func newTestCluster(t testing.TB, n int, seed uint64, lim Limits) *testCluster {
	f := &testCluster{t: t, now: start, stepSize: time.Millisecond, rng: rand.New(rand.NewPCG(seed, 1)), down: make(map[[2]int]bool)}
	var members []overlay.Member
	index := make(map[string]int)
	for i := range n {
		name := fmt.Sprintf("n%03d", i)
		index[name] = i
		members = append(members, overlay.Member{Name: name, Zone: fmt.Sprint(i % 3)})
		f.nodes = append(f.nodes, newReplicator(PeerID(name), crdt.Inc(i+1), lim))
	}
	f.members = members
	o := overlay.New(members)
	f.peers = make([][]int, n)
	for i, r := range f.nodes {
		names, complete := o.Among(members[i].Name, func(string) bool { return true })
		role := RoleTree
		if complete {
			role = RoleDirect
		}
		for _, name := range names {
			f.peers[i] = append(f.peers[i], index[name])
			r.LinkUp(f.now, PeerID(name), role)
		}
	}
	f.run(100)
	return f
}

type flight struct {
	from, to int
	frame    []byte
}

// run advances the cluster by ms steps, which are milliseconds unless f.stepSize has
// been changed.
func (f *testCluster) run(ms int) {
	f.t.Helper()
	for range ms {
		f.now = f.now.Add(f.stepSize)
		f.steps++
		var flights []flight
		for i, r := range f.nodes {
			if f.steps%50 == i%50 {
				r.Tick(f.now)
			}
			r.Changes().Reset()
			for _, j := range f.peers[i] {
				for !f.down[pair(i, j)] {
					frame, ok := r.NextFrame(f.now, f.nodes[j].cfg.Self, nil, 64<<10)
					if !ok {
						break
					}
					if f.lost == nil || !f.lost(i, j, frame) {
						flights = append(flights, flight{i, j, frame})
					}
				}
			}
		}
		salt := f.rng.Uint64() | 1
		at := func(x flight) uint64 { return bits.Reverse64(uint64(x.from<<16|x.to+1) * salt) }
		slices.SortStableFunc(flights, func(a, b flight) int { // shuffle the links, but keep the order within each
			return cmp.Compare(at(a), at(b))
		})
		for _, x := range flights {
			mustStep(f.t, f.nodes[x.to], f.now, f.nodes[x.from].cfg.Self, x.frame)
		}
	}
}

func pair(i, j int) [2]int { return [2]int{min(i, j), max(i, j)} }

// cut takes the link between nodes i and j down on both sides. heal brings it up again.
func (f *testCluster) cut(i, j int) {
	f.down[pair(i, j)] = true
	f.nodes[i].LinkDown(f.nodes[j].cfg.Self)
	f.nodes[j].LinkDown(f.nodes[i].cfg.Self)
}

func (f *testCluster) heal(i, j int, role Role) {
	delete(f.down, pair(i, j))
	f.nodes[i].LinkUp(f.now, f.nodes[j].cfg.Self, role)
	f.nodes[j].LinkUp(f.now, f.nodes[i].cfg.Self, role)
}

// numMissing returns the number of nodes that have not seen d.
func (f *testCluster) numMissing(d crdt.Dot) (n int) {
	for _, r := range f.nodes {
		if !r.Replica().Clock().Contains(d) {
			n++
		}
	}
	return n
}

// untilSpread runs the cluster until every node has seen d, and returns the
// milliseconds that took. It fails the test after maxMs.
func (f *testCluster) untilSpread(d crdt.Dot, maxMs int) (ms int) {
	f.t.Helper()
	for ; f.numMissing(d) > 0; ms++ {
		if ms >= maxMs {
			f.t.Fatalf("%d nodes lack %v after %d ms", f.numMissing(d), d, ms)
		}
		f.run(1)
	}
	return ms
}

// total returns the sum over all nodes of the counters that the tests check.
func (f *testCluster) total() (s Stats) {
	for _, r := range f.nodes {
		x := r.Stats()
		s.OpsReceived += x.OpsReceived
		s.OpsDuplicate += x.OpsDuplicate
		s.GraftsSent += x.GraftsSent
		s.PrunesSent += x.PrunesSent
		s.SessionsOpened += x.SessionsOpened
		s.IHavesSent += x.IHavesSent
		s.BeaconsSent += x.BeaconsSent
		s.FramesSent += x.FramesSent
		s.LargeSent += x.LargeSent
		s.BytesSent += x.BytesSent
		s.LinksEager += x.LinksEager
		s.Overflows += x.Overflows
		s.BehindReceived += x.BehindReceived
	}
	return s
}

func (f *testCluster) learn(origins ...int) {
	for k := range 5 {
		for _, i := range origins {
			mustPut(f.t, f.nodes[i], f.now, fmt.Sprint("learn", k))
			f.run(2)
		}
		f.run(20)
	}
	f.run(300)
}

func TestTreeOf64(t *testing.T) {
	f := newTestCluster(t, 64, 1, Limits{})
	origins := []int{3, 17, 40, 63}
	f.learn(origins...)
	before := f.total()
	const rounds = 30
	slowest := 0
	var all []crdt.Dot
	for k := range rounds {
		for _, i := range origins {
			all = append(all, mustPut(t, f.nodes[i], f.now, fmt.Sprint("k", k)))
		}
		slowest = max(slowest, f.untilSpread(all[len(all)-1], 50))
	}
	f.run(300)
	for _, d := range all {
		if n := f.numMissing(d); n > 0 {
			t.Fatalf("%d nodes lack %v", n, d)
		}
	}
	after := f.total()
	copies := float64(after.OpsReceived-before.OpsReceived) / float64(len(all)*63)
	t.Logf("%.3f copies, last node after %d hops, %d grafts", copies, slowest, after.GraftsSent-before.GraftsSent)
	if copies > 1.05 || copies < 1 {
		t.Errorf("%.3f copies per node", copies)
	}
	if after.GraftsSent != before.GraftsSent || after.SessionsOpened != before.SessionsOpened {
		t.Error("a stable broadcast tree needed grafts or anti-entropy")
	}
	if after.LinksEager < 63*len(origins) {
		t.Errorf("%d eager links", after.LinksEager)
	}
}

// After the loss of any one link, the next op still reaches every node through
// announcements, and later ops use the repaired tree without delay.
func TestTreeSurvivesAnyLinkFailure(t *testing.T) {
	const origin = 5
	f := newTestCluster(t, 24, 2, Limits{})
	f.learn(origin)
	before := f.total()
	n := 0
	for i := range f.nodes {
		for _, j := range f.peers[i] {
			if i > j {
				continue
			}
			n++
			f.cut(i, j)
			f.untilSpread(mustPut(t, f.nodes[origin], f.now, fmt.Sprint("cut", n)), 250)
			f.run(5)
			if ms := f.untilSpread(mustPut(t, f.nodes[origin], f.now, fmt.Sprint("then", n)), 250); ms > 20 {
				t.Errorf("without link %d-%d the repaired tree takes %d ms", i, j, ms)
			}
			f.heal(i, j, RoleTree)
			f.run(60)
		}
	}
	f.learn(origin)
	after := f.total()
	if after.GraftsSent == before.GraftsSent {
		t.Error("no cut link ever caused a GRAFT")
	}
	if n != 24*8/2 && n < 80 {
		t.Errorf("%d links", n)
	}
	before = after
	for k := range 50 {
		f.untilSpread(mustPut(t, f.nodes[origin], f.now, fmt.Sprint("last", k)), 50)
	}
	f.run(100)
	if copies := float64(f.total().OpsReceived-before.OpsReceived) / (50 * 23); copies > 1.05 {
		t.Errorf("%.3f copies after all repairs", copies)
	}
}

// For any topology, set of writers, and sequence of link failures and pauses, every node
// eventually receives every op.
func TestTreesUnderLoss(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.IntRange(2, 26).Draw(rt, "nodes")
		f := newTestCluster(t, n, rapid.Uint64Range(0, 1000).Draw(rt, "seed"), Limits{
			Origins: rapid.SampledFrom([]int{2, 65_536}).Draw(rt, "origins"),
		})
		var all []crdt.Dot
		for k := range rapid.IntRange(1, 15).Draw(rt, "steps") {
			i := rapid.IntRange(0, n-1).Draw(rt, "node")
			switch rapid.IntRange(0, 3).Draw(rt, "step") {
			case 0:
				j := f.peers[i][rapid.IntRange(0, len(f.peers[i])-1).Draw(rt, "peer")]
				role := RoleTree
				if n <= overlay.MaxComplete {
					role = RoleDirect
				}
				if f.down[pair(i, j)] {
					f.heal(i, j, role)
				} else {
					f.cut(i, j)
				}
			case 1:
				f.nodes[i].SetChoked(f.now, !f.nodes[i].Choked())
			default:
				for x := range rapid.IntRange(1, 5).Draw(rt, "ops") {
					all = append(all, mustPut(t, f.nodes[i], f.now, fmt.Sprint(k, x)))
				}
			}
			f.run(rapid.IntRange(0, 120).Draw(rt, "ms"))
		}
		for p := range f.down {
			role := RoleTree
			if n <= overlay.MaxComplete {
				role = RoleDirect
			}
			f.heal(p[0], p[1], role)
		}
		for _, r := range f.nodes {
			r.SetChoked(f.now, false)
		}
		for range 100 {
			f.run(200)
			if !slices.ContainsFunc(f.nodes, func(r *Replicator) bool { return r.root() != f.nodes[0].root() }) {
				break
			}
		}
		for i, r := range f.nodes {
			if r.root() != f.nodes[0].root() {
				t.Fatalf("node %d differs", i)
			}
		}
		for _, d := range all {
			if f.numMissing(d) > 0 {
				t.Fatalf("%v is missing on some nodes", d)
			}
		}
	})
}

// Ops that are already queued when a PRUNE arrives are announced instead of sent, so a
// burst from a new origin does not flood every link.
func TestPruneUnqueuesOps(t *testing.T) {
	f := newTestCluster(t, 24, 3, Limits{})
	const puts = 3000
	var last crdt.Dot
	for k := range puts {
		last = mustPut(t, f.nodes[0], f.now, fmt.Sprint(k))
		if k%300 == 299 {
			f.oneFrame(1 << 10)
		}
	}
	for range 5000 {
		if f.numMissing(last) == 0 {
			break
		}
		f.oneFrame(1 << 10)
	}
	f.run(200)
	if n := f.numMissing(last); n > 0 {
		t.Fatalf("%d nodes lack the last op", n)
	}
	s := f.total()
	t.Logf("%d grafts, %d prunes", s.GraftsSent, s.PrunesSent)
	if copies := float64(s.OpsReceived) / (puts * 23); copies > 1.25 || s.SessionsOpened > 0 {
		t.Errorf("%.2f copies per op of the burst, %d anti-entropy rounds", copies, s.SessionsOpened)
	}
	unqueued := int64(0)
	for _, r := range f.nodes {
		unqueued += r.Stats().OpsUnqueued
	}
	if unqueued == 0 {
		t.Error("no queued op was turned into an announcement")
	}
}

// oneFrame advances the cluster by a millisecond, in which each link carries at most
// one frame of limit bytes.
func (f *testCluster) oneFrame(limit int) {
	f.now = f.now.Add(time.Millisecond)
	f.steps++
	var flights []flight
	for i, r := range f.nodes {
		if f.steps%50 == i%50 {
			r.Tick(f.now)
		}
		for _, j := range f.peers[i] {
			if frame, ok := r.NextFrame(f.now, f.nodes[j].cfg.Self, nil, limit); ok {
				flights = append(flights, flight{i, j, frame})
			}
		}
	}
	f.rng.Shuffle(len(flights), func(a, b int) { flights[a], flights[b] = flights[b], flights[a] })
	for _, x := range flights {
		mustStep(f.t, f.nodes[x.to], f.now, f.nodes[x.from].cfg.Self, x.frame)
	}
}

// The table of origins is bounded. The least recently used origin is evicted, together
// with its marks.
func TestOriginsAreBounded(t *testing.T) {
	tr := newTree(3)
	l := &link{}
	tr.addLink(l)
	for inc := crdt.Inc(1); inc <= 3; inc++ {
		tr.touch(inc).set(l, 0, pruned)
	}
	tr.touch(1)
	tr.touch(4)
	if tr.origins[2] != nil || tr.origins[1] == nil || len(tr.origins) != 3 || tr.evicted != 1 {
		t.Fatalf("%v, %d evicted", tr.origins, tr.evicted)
	}
	if tr.touch(2).mark(l) != 0 {
		t.Fatal("an evicted origin kept its marks")
	}
	var order []crdt.Inc
	for o := tr.oldest; o != nil; o = o.newer {
		order = append(order, o.inc)
	}
	if !slices.Equal(order, []crdt.Inc{1, 4, 2}) {
		t.Fatalf("order %v", order)
	}
	tr.touch(1).setParent(l, 1)
	tr.removeLink(l)
	if o := tr.origins[1]; o.mark(l) != 0 || o.parentLink() != nil {
		t.Fatal("a removed link kept its marks")
	}
	other := &link{}
	tr.addLink(other)
	if other.slot != 0 {
		t.Fatalf("slot %d", other.slot)
	}
}

// Whether a link pushes an origin's ops depends on its role and its marks.
func TestEager(t *testing.T) {
	for _, tc := range []struct {
		role  Role
		own   bool
		marks mark
		want  bool
	}{
		{RoleDirect, true, 0, true},
		{RoleDirect, true, pruned, false},
		{RoleDirect, false, 0, false},
		{RoleDirect, false, grafted, true},
		{RoleDirect, true, grafted, true},
		{RoleTree, true, 0, true},
		{RoleTree, false, 0, true},
		{RoleTree, false, pruneSent, true},
		{RoleTree, false, pruned, false},
		{RoleTree, true, pruned, false},
		{RoleQuiet, true, 0, false},
		{RoleQuiet, true, grafted, false},
		{RoleBridge, true, 0, true},
		{RoleBridge, true, pruned, true},
		{RoleReserve, true, 0, false},
		{RoleReserve, true, grafted, false},
	} {
		r := newReplicator("r", 1, Limits{})
		r.LinkUp(start, "p", tc.role)
		l := r.links["p"]
		inc := crdt.Inc(2)
		if tc.own {
			inc = 1
		}
		o := r.tree.touch(inc)
		o.set(l, 0, tc.marks)
		if got := r.eager(nil, l, o); got != tc.want {
			t.Errorf("%v, own %v, marks %b: %v", tc.role, tc.own, tc.marks, got)
		}
	}
}

// The order in which ops arrive determines the origin's parent link and which links are
// pruned.
func TestParents(t *testing.T) {
	type arrival struct {
		peer PeerID
		seq  int
	}
	w := newWriter(7)
	ops := []*crdt.Op{w.put(t, "1", ""), w.put(t, "2", ""), w.put(t, "3", "")}
	for name, tc := range map[string]struct {
		role     Role
		arrivals []arrival
		parent   PeerID
		pruned   map[PeerID]int
	}{
		"first delivery":                 {RoleTree, []arrival{{"a", 1}}, "a", nil},
		"a duplicate":                    {RoleTree, []arrival{{"a", 1}, {"b", 1}}, "a", map[PeerID]int{"b": 1}},
		"duplicate from the parent":      {RoleTree, []arrival{{"a", 1}, {"a", 1}}, "a", nil},
		"pruned only once":               {RoleTree, []arrival{{"a", 1}, {"b", 1}, {"a", 2}, {"b", 2}}, "a", map[PeerID]int{"b": 1}},
		"faster link takes over":         {RoleTree, []arrival{{"a", 1}, {"b", 2}, {"a", 2}}, "b", map[PeerID]int{"a": 1}},
		"pruned link does not take over": {RoleTree, []arrival{{"a", 1}, {"b", 1}, {"b", 2}, {"a", 2}}, "a", map[PeerID]int{"b": 1}},
		"the origin in a full mesh":      {RoleDirect, []arrival{{"a", 1}, {"origin", 1}, {"a", 2}, {"origin", 2}}, "origin", map[PeerID]int{"a": 1}},
		"all other links are pruned":     {RoleTree, []arrival{{"a", 1}, {"b", 1}, {"c", 1}, {"a", 2}, {"a", 3}}, "a", map[PeerID]int{"b": 1, "c": 1}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplicator("r", 9, Limits{})
			for _, p := range []PeerID{"a", "b", "c", "origin"} {
				r.LinkUp(start, p, tc.role)
			}
			r.links["origin"].peerInc = 7
			for _, x := range tc.arrivals {
				mustStep(t, r, start, x.peer, encoded(ops[x.seq-1]))
			}
			o := r.tree.origins[7]
			if p := o.parentLink(); p == nil || p.peer != tc.parent {
				t.Errorf("parent %v", p)
			}
			for _, l := range r.sortedLinks {
				if l.control.Prunes() != tc.pruned[l.peer] {
					t.Errorf("%s: %d prunes, want %d", l.peer, l.control.Prunes(), tc.pruned[l.peer])
				}
			}
		})
	}
}

// A peer that keeps pushing a second after a PRUNE receives another one. A peer that
// echoes this node's own op is pruned too.
func TestPruneAgain(t *testing.T) {
	r := newReplicator("r", 9, Limits{})
	r.LinkUp(start, "a", RoleTree)
	r.LinkUp(start, "b", RoleTree)
	op := newWriter(7).put(t, "k", "")
	step := func(now time.Time, p PeerID, op *crdt.Op) {
		t.Helper()
		mustStep(t, r, now, p, encoded(op))
	}
	step(start, "a", op)
	step(start, "b", op)
	step(start.Add(999*time.Millisecond), "b", op)
	if got := r.links["b"].control.TakePrunes(); !slices.Equal(got, []crdt.Inc{7}) {
		t.Fatalf("prunes %v", got)
	}
	step(start.Add(time.Second), "b", op)
	if got := r.links["b"].control.TakePrunes(); !slices.Equal(got, []crdt.Inc{7}) {
		t.Fatalf("prunes %v", got)
	}
	mustPut(t, r, start, "own")
	step(start, "a", r.ring.at(r.ring.ops.Len()-1).op)
	if got := r.links["a"].control.TakePrunes(); !slices.Equal(got, []crdt.Inc{9}) {
		t.Fatalf("prunes %v", got)
	}
}
