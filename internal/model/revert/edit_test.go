package revert

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

const otherKey = "other"

func putOther(d *crdt.Draft) error { return d.Put(otherKey, []byte("flags"), crdt.Lifetime{}) }

// planRenewal returns an edit that restores value, and renews the cell of otherKey.
func planRenewal(t *testing.T, value string) (r *replica, e Edit, renewed *crdt.Cell) {
	r = newReplica(t, 1)
	r.do(Unselected, putOther, put(value, 0))
	r.steps = nil
	r.do(Selected, put("bad", 0))
	e, live := r.plan().Edit, r.Cells().ByKey(otherKey)
	e.Attach(live, live[:1])
	return r, e, live[0]
}

func TestRenewedElementIsNeverMissing(t *testing.T) {
	for size, want := range map[int]int{1: 1, crdt.MaxBatchBytes: 2} {
		r, e, renewed := planRenewal(t, strings.Repeat("v", size))
		ops := 0
		for w := range e.Drafts() {
			r.do(Unselected, w)
			ops++
			if n := len(r.Cells().ByKey(otherKey)); n != 1 {
				t.Errorf("value of %d bytes: op %d leaves %d cells of the element, want 1", size, ops, n)
			}
		}
		if ops != want || len(r.String()) != size || r.Cells().ByDot(renewed.Dot) != nil {
			t.Errorf("value of %d bytes: %d ops have restored %d bytes; want %d ops, which also replace the element", size, ops, len(r.String()), want)
		}
	}
}

func TestEditDoesNotHoldAfterChangeOfRenewedElement(t *testing.T) {
	r, e, _ := planRenewal(t, "good")
	if !e.Holds(r.Cells()) {
		t.Fatal("a fresh edit does not hold")
	}
	r.do(Unselected, putOther)
	if e.Holds(r.Cells()) {
		t.Error("the edit would overwrite the new element")
	}
}
