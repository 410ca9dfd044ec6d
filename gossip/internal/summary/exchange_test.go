package summary

import (
	"testing"

	"github.com/meshkv/meshkv/gossip/reconcile"
)

const idle = 30

func rootOf(cells uint64) reconcile.Root { return reconcile.Root{Data: reconcile.Sum{Count: cells}} }

func TestSummaryIsWantedUntilBothSidesMatch(t *testing.T) {
	var x Exchange
	x.Ask()
	if ask := x.Sent(1, rootOf(1), 0, 1+idle); !ask || x.Pending() {
		t.Fatalf("asks: %v; still pending: %v", ask, x.Pending())
	}
	if same, changed := x.WantedAt(rootOf(1), 0), x.WantedAt(rootOf(2), 0); same != 1+idle || changed != 0 {
		t.Errorf("the same root is wanted at %d, and another at %d", same, changed)
	}
	if got := x.Receive(2, rootOf(0), rootOf(1), 0, idle); got != (Receipt{First: true}) || !x.PeerEmpty() || x.WantedAt(rootOf(1), 0) != 0 {
		t.Errorf("after a mismatch: %+v, %+v", got, x)
	}
	if got := x.Receive(2+idle, rootOf(1), rootOf(1), 0, idle); got != (Receipt{InSync: true, Redundant: true}) || !x.PeerHasData() {
		t.Errorf("after a match: %+v, %+v", got, x)
	}
	if got := x.Receive(3+idle, rootOf(1), rootOf(1), 0, idle); got.Redundant {
		t.Error("the peer repeats its summary, but gets no answer")
	}
}

func TestLazySummariesWaitForManyOps(t *testing.T) {
	var x Exchange
	x.Sent(1, rootOf(0), 0, idle)
	x.Receive(1, rootOf(0), rootOf(0), LazySummaries, idle)
	for ops := range uint64(maxLazyOps) {
		if at := x.WantedAt(rootOf(ops), 0); at != idle {
			t.Fatalf("after %d ops, a summary is wanted at %d", ops, at)
		}
		x.NoteOp(2)
	}
	if at := x.WantedAt(rootOf(maxLazyOps), 0); at != 0 {
		t.Errorf("after many ops, a summary is wanted at %d", at)
	}
	got := x.Receive(3, rootOf(maxLazyOps), rootOf(maxLazyOps), LazySummaries, idle)
	if same, other := x.WantedAt(rootOf(maxLazyOps), 0), x.WantedAt(rootOf(maxLazyOps), NoNeighbor); !got.Redundant || same != idle || other != 0 {
		t.Errorf("after %+v, the same mode is wanted at %d, and another at %d", got, same, other)
	}
}

// The peer has compared its root with an outdated summary, which has crossed its own.
func TestCrossingSummariesGetAnswer(t *testing.T) {
	var x Exchange
	x.Sent(1, rootOf(1), LazySummaries, idle)
	x.Receive(2, rootOf(2), rootOf(2), LazySummaries, idle)
	x.Receive(3, rootOf(2), rootOf(2), 0, idle)
	if !x.Pending() {
		t.Error("the peer gets no summary")
	}
}
