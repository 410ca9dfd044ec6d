package revert

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// rollBack reverts all but the given number of oldest changes.
func (r *replica) rollBack(kept int) Plan {
	for i := range r.steps {
		r.steps[i].Choice = Unselected
		if i < len(r.steps)-kept {
			r.steps[i].Choice = Selected
		}
	}
	return r.undo()
}

// restore sets the counter to a value from a file.
func (r *replica) restore(n int64) Plan {
	live := r.Cells().ByKey(key)
	p := ToCounter(undo.Counter{Key: []byte(key), N: n}, live, RemovedAdds(live, slices.Values(r.steps)), false, r.nowMs)
	if p.Action != "" {
		r.apply(p.Edit)
	}
	return p
}

func (r *replica) number() int64 { return valueOf(r.Cells().ByKey(key), r.nowMs, false).Number }

// amount returns the amount of the add with index i. No two sums of such amounts are equal.
func amount(t *rapid.T, i int) int64 {
	return rapid.SampledFrom([]int64{4, -4}).Draw(t, "sign") << (2 * i)
}

// A counterModel runs commands on a replica, and checks each result against a plain number.
type counterModel struct {
	*replica
	values  []int64 // after each command
	lengths []int   // of steps, likewise
}

// run executes a command. n is the amount, or for a rollback the index of an earlier command.
func (m *counterModel) run(command string, n int64) {
	want := m.number() + n
	switch command {
	case "add":
		m.do(Unselected, count(n))
	case "increment":
		m.do(Unselected, increment(n))
	case "reset":
		m.do(Unselected, reset)
		want = 0
	case "delete":
		m.do(Unselected, del)
		want = 0
	case "rollback":
		m.rollBack(m.lengths[n])
		want = m.values[n]
	case "restore":
		m.restore(n)
		want = n
	}
	if m.number() != want {
		m.t.Fatalf("%s %d after the values %v: got %d, want %d", command, n, m.values, m.number(), want)
	}
	if plain := valueOf(m.Cells().ByKey(key), m.nowMs, false).counter.Plain.Net(); plain != want {
		m.t.Fatalf("%s %d after the values %v: version 0.5 reads %d, want %d", command, n, m.values, plain, want)
	}
	m.values, m.lengths = append(m.values, want), append(m.lengths, len(m.steps))
}

func TestCounterFollowsModelThroughRepairs(t *testing.T) {
	commands := []string{"add", "increment", "reset", "delete", "rollback", "rollback", "restore"}
	rapid.Check(t, func(t *rapid.T) {
		m := counterModel{newReplica(t, 1), []int64{0}, []int{0}}
		upgradedAt := rapid.IntRange(0, 20).Draw(t, "upgraded at")
		for i := range 20 {
			m.plain = i < upgradedAt
			if command := rapid.SampledFrom(commands).Draw(t, "command"); command == "rollback" {
				m.run(command, rapid.Int64Range(0, int64(i)).Draw(t, "to"))
			} else {
				m.run(command, amount(t, i))
			}
		}
	})
}

// The sides of a partition return to different times. Together they have reverted everything since the
// earlier one.
func TestSidesRevertAcrossResets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		add := rapid.SampledFrom([]string{"add", "increment"}).Draw(t, "type")
		a, b := counterModel{replica: newReplica(t, 1)}, newReplica(t, 2)
		a.run(add, 1)
		for i := range 8 {
			a.run(rapid.SampledFrom([]string{add, add, "reset", "delete"}).Draw(t, "command"), amount(t, i))
		}
		b.receive(Unselected, a.replica)
		b.steps, b.nowMs = slices.Clone(a.steps), a.nowMs
		earliest := len(a.values)
		for _, r := range []*replica{a.replica, b} {
			i := rapid.IntRange(0, len(a.values)-1).Draw(t, "to")
			if r.rollBack(a.lengths[i]).Action != undo.Put || a.values[i] == 0 { // a repair that brings nothing back loses
				return
			}
			earliest = min(earliest, i)
		}
		a.receive(Unselected, b)
		if want := fmt.Sprint("counter ", a.values[earliest]); a.String() != want {
			t.Fatalf("got %s, want %s", a, want)
		}
	})
}

func TestRollbacksOfManyResetsKeepCounterSmall(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(100))
	for range 100 {
		r.do(Unselected, count(7), reset)
		r.rollBack(1)
	}
	cells, bytes := r.Cells().ByKey(key), 0
	for _, c := range cells {
		bytes += size(c)
	}
	if r.number() != 100 || bytes > 2000 {
		t.Errorf("got %s in %d cells of %d bytes", r, len(cells), bytes)
	}
}

func TestSidesRevertResetOfRestoredTotal(t *testing.T) {
	a, b := newReplica(t, 1), newReplica(t, 2)
	a.do(Unselected, count(2), del)
	a.rollBack(1)
	a.do(Unselected, reset, del)
	b.receive(Unselected, a)
	b.steps, b.nowMs = slices.Clone(a.steps), a.nowMs
	a.do(Unselected, reset)
	a.rollBack(1)
	b.rollBack(1)
	a.receive(Unselected, b)
	if a.number() != 2 {
		t.Errorf("got %s", a)
	}
}

func TestMergePassesRepairThatChangedItsPath(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(2), count(4))
	r.rollBack(1)
	r.steps = nil
	r.do(Unselected, increment(16), count(32))
	r.rollBack(1)
	r.do(Unselected, increment(128))
	oldest := len(r.steps) - 1
	r.steps[oldest].Choice, r.steps[oldest-1].Choice, r.merge = Selected, Unselected, true
	p := r.undo()
	if r.number() != 130 {
		t.Errorf("got %s, skipped for %q", r, p.Skipped)
	}
}

// A peer's adds arrive in any order, and the history is read at another time than the cells.
func TestAddToCounterKeepsAddsOfBusyWriter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const adds, saved = 6, 1000
		writer, r := newReplica(t, 2), newReplica(t, 1)
		for range adds {
			writer.do(Unselected, count(1))
		}
		var cells [][]*crdt.Cell
		var histories [][]Step
		for i, op := range rapid.Permutation(writer.ops).Draw(t, "order") {
			r.Apply(op)
			if i == adds-1 || rapid.Bool().Draw(t, "ends step") {
				r.record(Unselected)
				cells, histories = append(cells, slices.Clone(r.Cells().ByKey(key))), append(histories, slices.Clone(r.steps))
			}
		}
		removed := RemovedAdds(rapid.SampledFrom(cells).Draw(t, "cells"), slices.Values(rapid.SampledFrom(histories).Draw(t, "history")))
		r.apply(AddToCounter(undo.Counter{Key: []byte(key), N: saved}, r.Cells().ByKey(key), removed, new(undo.Combine), r.nowMs).Edit)
		if r.number() != saved+adds {
			t.Fatalf("got %d, want %d", r.number(), saved+adds)
		}
	})
}

// The history records an add that overtakes its predecessor as a removal. No repair may take that for a delete, and
// discard the adds that arrive later.
func TestRepairKeepsLaterAddsOfBusyWriter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const first, saved = 1 << 10, 1 << 20
		writer, r := newReplica(t, 2), newReplica(t, 1)
		r.do(Unselected, count(first))
		for i := range 6 {
			writer.do(Unselected, count(1<<i))
		}
		ops, seen := rapid.Permutation(writer.ops).Draw(t, "order"), uint64(0)
		arrived := rapid.IntRange(1, len(ops)).Draw(t, "arrived")
		for i, op := range ops[:arrived] {
			r.Apply(op)
			seen = max(seen, op.Dot.Seq)
			if i == arrived-1 || rapid.Bool().Draw(t, "ends step") {
				r.record(Unselected)
			}
		}
		want := int64(1<<len(ops) - 1<<seen) // a total includes all earlier adds
		if rapid.Bool().Draw(t, "restore") {
			r.restore(saved)
			want += saved
		} else {
			r.rollBack(1)
			want += first
		}
		for _, op := range ops[arrived:] {
			r.Apply(op)
		}
		if r.number() != want {
			t.Fatalf("got %d, want %d", r.number(), want)
		}
	})
}
