package crdt

import (
	"fmt"
	"slices"
	"testing"
)

// Two replicas restore the same entries in turns. The capacity then hides one whole copy, and no entry is missing.
func TestConcurrentRestoresOfLogDoNotInterleave(t *testing.T) {
	var replicas []*Replica
	for inc := range Inc(2) {
		replicas = append(replicas, NewReplica(State{Inc: inc + 1, Cells: NewMapCells(), Clock: NewClock()}))
	}
	var ms int64
	write := func(r *Replica, change func(*Draft) error) *Op {
		ms++
		d := r.Draft(HLCAt(ms), func(*Cell) bool { return true })
		if err := change(d); err != nil {
			t.Fatal(err)
		}
		return r.Commit(d)[0]
	}
	a, b := replicas[0], replicas[1]
	b.Apply(write(a, func(d *Draft) error { return d.LogCap("log", 4) }))
	b.Apply(write(a, func(d *Draft) error { return d.LogAppend("log", []byte("new")) }))
	for i := range 3 {
		restore := func(d *Draft) error { return d.LogRestore("log", fmt.Append(nil, i), HLCAt(1)) }
		fromA, fromB := write(a, restore), write(b, restore)
		a.Apply(fromB)
		b.Apply(fromA)
	}
	var got []string
	for _, c := range LogEntries(cellsOf(a, "log")) {
		got = append(got, string(c.Value))
	}
	if want := []string{"0", "1", "2", "new"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
