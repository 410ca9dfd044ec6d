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
	if ask := x.Sent(1, rootOf(1), 1+idle); !ask || x.Pending() {
		t.Fatalf("asks: %v; still pending: %v", ask, x.Pending())
	}
	if same, changed := x.WantedAt(rootOf(1)), x.WantedAt(rootOf(2)); same != 1+idle || changed != 0 {
		t.Errorf("the same root is wanted at %d, and another at %d", same, changed)
	}
	if got := x.Receive(2, rootOf(0), rootOf(1), idle); got != (Receipt{First: true}) || !x.PeerEmpty() || x.WantedAt(rootOf(1)) != 0 {
		t.Errorf("after a mismatch: %+v, %+v", got, x)
	}
	if got := x.Receive(2+idle, rootOf(1), rootOf(1), idle); got != (Receipt{InSync: true, Redundant: true}) || !x.PeerHasData() {
		t.Errorf("after a match: %+v, %+v", got, x)
	}
	if got := x.Receive(3+idle, rootOf(1), rootOf(1), idle); got.Redundant {
		t.Error("the peer repeats its summary, but gets no answer")
	}
}
