package gossip

import (
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// plan makes the nodes compute the trees of first ops.
func (f *testCluster) plan() {
	zones := overlay.NewZones(f.members, false)
	for _, r := range f.nodes {
		trees := zones.Trees(string(r.cfg.Self))
		r.cfg.NoBeacons = true
		r.cfg.Children = func(writer crdt.Inc) ([]string, bool) { return trees.Children(f.members[writer-1].Name), true }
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
