package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

type planFunc func(crdt.Inc) ([]string, bool)

func (f planFunc) Children(writer crdt.Inc) ([]string, bool) { return f(writer) }

// plan makes the nodes compute the trees of first ops.
func (f *testCluster) plan() {
	zones := overlay.NewZones(f.members, false)
	for _, r := range f.nodes {
		trees := zones.Trees(string(r.cfg.Self))
		r.cfg.NoBeacons = true
		r.cfg.Plan = planFunc(func(writer crdt.Inc) ([]string, bool) { return trees.Children(f.members[writer-1].Name), true })
	}
}

func TestOneWriteAtEveryNodeCostsFewFrames(t *testing.T) {
	const n = 40
	f := newTestCluster(t, n, 1, Limits{})
	f.plan()
	before := f.total()
	for _, r := range f.nodes {
		f.untilSpread(mustPut(t, r, f.now, string(r.cfg.Self)), 5)
		f.run(15)
	}
	f.run(1500)
	after := f.total()
	frames := float64(after.FramesSent-before.FramesSent) / (n * n)
	t.Logf("%.2f frames per node and write", frames)
	if duplicates := after.OpsDuplicate - before.OpsDuplicate; duplicates > 0 || frames > 2 {
		t.Errorf("%d duplicates; want none, and at most 2 frames", duplicates)
	}
}

func TestPlannedTreeSurvivesAHungNode(t *testing.T) {
	f := newTestCluster(t, 40, 1, Limits{})
	f.plan()
	hung := f.peers[0][0]
	f.lost = func(from, to int, _ []byte) bool { return from == hung || to == hung }
	dot := mustPut(t, f.nodes[0], f.now, "key")
	f.run(10)
	if missing := f.numMissing(dot); missing < 2 {
		t.Fatalf("%d nodes lack the write, so the hung node has no children", missing)
	}
	f.run(450)
	if missing := f.numMissing(dot); missing != 1 {
		t.Errorf("%d nodes lack the write, want only the hung one", missing)
	}
}

func (f *testCluster) putLarge(node int) crdt.Dot {
	dot, err := f.nodes[node].Put(f.now, crdt.Write{Key: "large", Kind: crdt.KindRegister, Value: make([]byte, 32<<10), HLC: crdt.HLCAt(f.now.UnixMilli())})
	if err != nil {
		f.t.Fatal(err)
	}
	return dot
}

// Without a tree, nobody pushes a large op, so each hop must request it at once.
func TestLargeOpWithoutAPlannedTreeIsNotAwaited(t *testing.T) {
	f := newTestCluster(t, 40, 1, Limits{})
	for _, r := range f.nodes {
		r.cfg.Plan = planFunc(func(crdt.Inc) ([]string, bool) { return nil, false })
	}
	f.untilSpread(f.putLarge(0), 150)
}

// newClusterWithBothTrees returns a cluster that has learned a tree from the first op of node 0.
// It differs from the planned tree, which the node's next ops follow.
func newClusterWithBothTrees(t *testing.T) *testCluster {
	f := newTestCluster(t, 40, 1, Limits{})
	mustPut(t, f.nodes[0], f.now, "first")
	f.stepSize = 50 * time.Millisecond
	f.run(700) // until the idle summaries have carried the PRUNEs
	f.stepSize = time.Millisecond
	f.plan()
	return f
}

func TestPlannedTreeIgnoresTheLearnedOne(t *testing.T) {
	for name, put := range map[string]func(*testCluster) crdt.Dot{
		"small": func(f *testCluster) crdt.Dot { return mustPut(f.t, f.nodes[0], f.now, "small") },
		"large": func(f *testCluster) crdt.Dot { return f.putLarge(0) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newClusterWithBothTrees(t)
			before := f.total().OpsDuplicate
			f.untilSpread(put(f), 10)
			f.run(500)
			if s := f.total(); s.PrunesSent == 0 || s.GraftsSent > 0 || s.OpsDuplicate > before {
				t.Errorf("%d prunes, %d grafts and %d duplicates; want only prunes", s.PrunesSent, s.GraftsSent, s.OpsDuplicate-before)
			}
		})
	}
}

func TestLostLinkToAChildDoesNotDelayItsSiblings(t *testing.T) {
	f := newClusterWithBothTrees(t)
	children := func(node int) (all []int) {
		names, _ := f.nodes[node].cfg.Plan.Children(1)
		for _, name := range names {
			all = append(all, slices.IndexFunc(f.members, func(m overlay.Member) bool { return m.Name == name }))
		}
		return all
	}
	var siblings []int
	for _, parent := range children(0) {
		if all := children(parent); len(all) > 1 {
			f.cut(parent, all[len(all)-1])
			siblings = append(siblings, all[:len(all)-1]...)
			for _, l := range f.nodes[parent].sortedLinks { // as if other links had been faster
				f.nodes[parent].handlePrune(l, []crdt.Inc{1})
			}
		}
	}
	dot := mustPut(t, f.nodes[0], f.now, "second")
	f.run(10)
	for _, i := range siblings {
		if !f.nodes[i].Replica().Clock().Contains(dot) {
			t.Errorf("node %d lacks the write", i)
		}
	}
}
