package crdt

import (
	"slices"
	"testing"
)

// A member accepts a proposal only if adopting it loses nothing that the member has.
func TestAccepts(t *testing.T) {
	const older, retired, sealed, self Inc = 2, 3, 5, 9
	write := func(r *Replica, d Dot) {
		r.Apply(&Op{Dot: d, Key: "k", Cell: &Cell{Dot: d, Key: "k", Kind: KindRegister}})
	}
	member := func() (*Replica, *MapCells) {
		cells := NewMapCells()
		r := NewReplica(State{Inc: self, Cells: cells, Clock: NewClock()})
		r.Apply(&Op{Dot: Dot{retired, 1}})
		write(r, Dot{sealed, 1})
		r.Close(retired)
		r.Close(sealed)
		return r, cells
	}
	proposer, cells := member()
	p, ok := proposer.Propose(proposer.Backlog(sealed, cells), cells)
	if !ok || !slices.Equal(p.Seal, []Inc{sealed}) || !slices.Equal(p.Retire, []Inc{retired}) {
		t.Fatalf("got %+v, %v", p, ok)
	}
	for name, c := range map[string]struct {
		change  func(*Replica)
		accepts bool
	}{
		"the same writes":               {func(*Replica) {}, true},
		"a value has been deleted":      {func(r *Replica) { r.Delete("k", 1) }, true},
		"a later incarnation is closed": {func(r *Replica) { write(r, Dot{7, 1}); r.Close(7) }, true},
		"another write to seal":         {func(r *Replica) { write(r, Dot{sealed, 2}) }, false},
		"an older closed writer":        {func(r *Replica) { write(r, Dot{older, 1}); r.Close(older) }, false},
		"an older provisional cell":     {func(r *Replica) { r.Provide(&Cell{Dot: Dot{older, 1}, Key: "p", Kind: KindRegister}) }, false},
		"its own incarnation is older":  {func(r *Replica) { r.Renew(older) }, false},
	} {
		r, cells := member()
		c.change(r)
		if got := r.Adopt(p, cells); got != c.accepts || r.Clock().Retired(retired) != got || r.Clock().Entry(sealed).Sealed != got {
			t.Errorf("%s: adopted %v, want %v; clock %+v", name, got, c.accepts, r.Clock())
		}
	}
}
