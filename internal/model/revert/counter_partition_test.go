package revert

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A side is a replica in a partition. Each write has a bit of its own, so a value shows which writes count.
type side struct {
	*replica
	add     func(int64) write
	bit     *int64 // of the last write on any side
	own     int64  // the bits of the writes that only this side has
	lengths []int  // of steps, after each command
}

var counterCommands = []string{"add", "add", "add", "reset", "delete", "put", "rollback", "restore"}

// run executes a command, and reports whether it was a repair that has written a counter.
func (s *side) run(t *rapid.T, command string) (repaired bool) {
	*s.bit *= 4 // a write that counted twice would set an unused bit
	n := *s.bit
	s.own |= n
	var p Plan
	switch command {
	case "rollback":
		p = s.rollBack(rapid.SampledFrom(s.lengths).Draw(t, "to"))
	case "restore":
		p = s.restore(n)
	default:
		writes := map[string]write{"add": s.add(n), "reset": reset, "delete": del, "put": put(fmt.Sprint(n), 0)}
		_ = s.try(Unselected, writes[command]) // a write of the wrong type changes nothing
	}
	s.lengths = append(s.lengths, len(s.steps))
	return p.Action == undo.Put && p.Want.Kind == crdt.KindCounter
}

func (s *side) runSome(t *rapid.T, commands []string) {
	for range rapid.IntRange(0, 4).Draw(t, "commands") {
		s.run(t, rapid.SampledFrom(commands).Draw(t, "command"))
	}
}

// partition returns two sides with a common history.
func partition(t *rapid.T, add func(int64) write) (a, b *side) {
	a = &side{replica: newReplica(t, 1), add: add, bit: new(int64(1))}
	a.run(t, "add")
	a.runSome(t, counterCommands)
	b = &side{replica: newReplica(t, 2), add: add, bit: a.bit, lengths: slices.Clone(a.lengths)}
	b.receive(Unselected, a.replica)
	a.own, b.steps, b.nowMs = 0, slices.Clone(a.steps), a.nowMs
	return a, b
}

var addKinds = rapid.SampledFrom([]func(int64) write{count, increment})

func TestSameRollbackOnBothSides(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := partition(t, addKinds.Draw(t, "type"))
		to := rapid.SampledFrom(a.lengths).Draw(t, "time")
		for _, s := range []*side{a, b} {
			s.runSome(t, counterCommands)
			s.rollBack(to)
		}
		a.receive(Unselected, b.replica)
		if a.String() != b.String() {
			t.Fatalf("got %q, want %q", a, b)
		}
	})
}

// Either the repairs combine, or one wins, and only writes that it has not seen are added to its value.
func TestDifferentRepairsOnBothSides(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := partition(t, addKinds.Draw(t, "type"))
		for _, s := range []*side{a, b} {
			s.runSome(t, counterCommands)
			if !s.run(t, rapid.SampledFrom([]string{"rollback", "rollback", "restore"}).Draw(t, "repair")) {
				return
			}
		}
		x, y := a.number(), b.number()
		a.receive(Unselected, b.replica)
		got, combined := a.number(), x&y|x&a.own|y&b.own
		if wins := func(chosen, unseen int64) bool { return got&^unseen == chosen }; got != combined && !wins(x, y&b.own) && !wins(y, x&a.own) {
			t.Fatalf("got %#x from %#x and %#x", got, x, y)
		}
	})
}

// Each side has adds of its own, which it loses and restores.
func TestRepairsKeepAddsOfBothSides(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := partition(t, count)
		for _, s := range []*side{a, b} {
			s.run(t, "add")
			to := len(s.steps)
			s.runSome(t, counterCommands)
			s.rollBack(to)
		}
		want := a.number() | b.number()
		a.receive(Unselected, b.replica)
		if a.number() != want {
			t.Fatalf("got %#x, want %#x", a.number(), want)
		}
	})
}

func TestUndoConcurrentWithClearing(t *testing.T) {
	for name, clearing := range map[string]write{"reset": reset, "delete": del} {
		a, b := newReplica(t, 1), newReplica(t, 2)
		a.do(Unselected, count(100))
		a.do(Selected, count(20))
		b.receive(Unselected, a)
		b.do(Unselected, clearing, count(3))
		a.undo()
		a.receive(Unselected, b)
		if a.String() != "counter 3" {
			t.Errorf("%s: got %s", name, a)
		}
	}
}

func TestUndoOfDeleteWithManyWriters(t *testing.T) {
	const writers = 4000
	r := newReplica(t, 1)
	var last *replica
	for i := range crdt.Inc(writers) {
		last = newReplica(t, 1<<60+i)
		last.do(Unselected, count(1<<50))
		r.Apply(last.ops[0])
	}
	r.record(Unselected)
	r.do(Selected, del)
	r.undo()
	last.do(Unselected, count(1))
	r.receive(Unselected, last)
	if want := int64(writers<<50 + 1); r.number() != want {
		t.Errorf("got %d, want %d", r.number(), want)
	}
}

func TestEarlierStateWinsAfterCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		repair func(a *replica)
		want   int64
	}{
		"rollback": {func(a *replica) { a.rollBack(2) }, 101},
		"file":     {func(a *replica) { a.restore(7) }, 7},
	} {
		a, b := newReplica(t, 1), newReplica(t, 2)
		a.restore(100)
		a.do(Unselected, count(1), count(4), reset)
		b.receive(Unselected, a)
		b.steps, b.nowMs = slices.Clone(a.steps), a.nowMs+100
		c.repair(a)
		b.rollBack(3)
		a.receive(Unselected, b)
		if a.number() != c.want {
			t.Errorf("%s: got %s, want %d", name, a, c.want)
		}
	}
}

func TestRevertedAddOutlastsBaseOfIncrements(t *testing.T) {
	a, b := newReplica(t, 1), newReplica(t, 2)
	a.do(Unselected, increment(1))
	b.receive(Unselected, a)
	a.do(Selected, reset)
	b.do(Selected, count(16))
	a.undo()
	b.undo()
	a.receive(Unselected, b)
	if a.number() != 1 {
		t.Errorf("got %s", a)
	}
}

// While version 0.5 is in the cluster, repairs write no record, so all versions read the same.
func TestPlainRepairsOnBothSides(t *testing.T) {
	for name, c := range map[string]struct{ shared, own []write }{
		"the same add":   {shared: []write{count(5000)}},
		"the same reset": {shared: []write{reset}},
		"different adds": {own: []write{count(5000)}},
	} {
		a, b := newReplica(t, 1), newReplica(t, 2)
		a.do(Unselected, count(100))
		a.do(Selected, c.shared...)
		b.receive(Unselected, a)
		b.steps, b.nowMs = slices.Clone(a.steps), a.nowMs
		for _, r := range []*replica{a, b} {
			r.plain = true
			r.do(Selected, c.own...)
			r.undo()
		}
		a.receive(Unselected, b)
		if v := valueOf(a.Cells().ByKey(key), a.nowMs, false); v.Number != 100 || v.counter.Plain.Net() != 100 || slices.ContainsFunc(a.Cells().ByKey(key), isRepair) {
			t.Errorf("%s: got %+v", name, v)
		}
	}
}
