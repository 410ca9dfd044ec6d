package crdt

import "testing"

// inherit lets r claim and inherit the quota of the ended incarnations, and returns the quota that r then has.
func inherit(t *testing.T, r *Replica, ended ...Inc) uint64 {
	t.Helper()
	for _, step := range []func(*Draft, string, []Inc) error{(*Draft).BoundedClaim, (*Draft).BoundedInherit} {
		d := r.Draft(10, allVisible)
		if err := step(d, "k", ended); err != nil {
			t.Fatal(err)
		}
		r.Commit(d)
	}
	return mustBounded(t, r).Rights[r.inc]
}

func TestBoundedClaimExcludesOtherSuccessors(t *testing.T) {
	dead, first, second := newReplica(1), newReplica(2), newReplica(3)
	create := change(t, dead, 1, func(d *Draft) error { return d.BoundedCreate("k", 0, 10) })
	first.Apply(create)
	second.Apply(create)
	second.Apply(change(t, first, 2, func(d *Draft) error { return d.BoundedClaim("k", []Inc{1}) }))
	if got := inherit(t, second, 1); got != 0 {
		t.Errorf("while the other claimant may be running: got a quota of %d, want 0", got)
	}
	for range 2 {
		if got := inherit(t, second, 1, 2); got != 10 {
			t.Errorf("after the other claimant has ended: got a quota of %d, want 10", got)
		}
	}
}

// A claim covers one creation of the counter.
func TestBoundedInheritNeedsClaim(t *testing.T) {
	dead, successor := newReplica(1), newReplica(2)
	create := func(d *Draft) error { return d.BoundedCreate("k", 0, 10) }
	successor.Apply(change(t, dead, 1, create))
	change(t, successor, 2, func(d *Draft) error { return d.BoundedClaim("k", []Inc{1}) })
	successor.Apply(change(t, dead, 3, func(d *Draft) error { return d.Delete("k") }))
	successor.Apply(change(t, dead, 4, create))
	d := successor.Draft(5, allVisible)
	if err := d.BoundedInherit("k", []Inc{1}); err != nil {
		t.Fatal(err)
	}
	successor.Commit(d)
	if got := mustBounded(t, successor).Rights[2]; got != 0 {
		t.Errorf("got a quota of %d, want 0", got)
	}
}

func TestBoundedInheritDeductsLostTransfer(t *testing.T) {
	dead, recipient, successor := newReplica(1), newReplica(2), newReplica(3)
	create := change(t, dead, 1, func(d *Draft) error { return d.BoundedCreate("k", 0, 10) })
	recipient.Apply(create)
	successor.Apply(create)
	recipient.Apply(change(t, dead, 2, func(d *Draft) error { return d.BoundedTransfer("k", 2, 4) }))
	successor.Apply(change(t, recipient, 3, func(d *Draft) error { return d.BoundedAdd("k", -4) }))
	if got := inherit(t, successor, 1); got != 6 {
		t.Errorf("got a quota of %d, want 6", got)
	}
}
