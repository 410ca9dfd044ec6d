package outbox

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

func TestLanesTakeTurns(t *testing.T) {
	var o Ops
	w := newWriter(1)
	o.Push(w.put(t, "small", ""), false)
	o.Push(w.put(t, "large", ""), true)
	var got []Lane
	for range 6 {
		got = append(got, o.TakeTurn(true))
	}
	if want := []Lane{LaneSmall, LaneLarge, LaneSmall, LaneRound, LaneSmall, LaneLarge}; !slices.Equal(got, want) {
		t.Errorf("got the lanes %v, want %v", got, want)
	}
}

func TestRepliesAlternateWithPushedOps(t *testing.T) {
	var o Ops
	w := newWriter(1)
	for _, key := range []string{"r1", "r2", "r3"} {
		o.Reply(w.put(t, key, ""))
	}
	o.Push(w.put(t, "p1", ""), false)
	o.Request(crdt.Dots{{Inc: 2, Lo: 1, Hi: 1}})
	if dots := o.TakeRequests(); len(dots) > 0 {
		t.Errorf("got the requests %v while replies are waiting", dots)
	}
	var got []string
	o.SendSmall(func(op *crdt.Op) bool {
		got = append(got, op.Key)
		return true
	})
	if want := []string{"r1", "p1", "r2", "r3"}; !slices.Equal(got, want) || len(o.TakeRequests()) != 1 || o.Pending() {
		t.Errorf("sent %v, want %v; left: %+v", got, want, o)
	}
}
