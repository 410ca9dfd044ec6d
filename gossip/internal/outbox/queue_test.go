package outbox

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

// A writer generates ops on its own replica.
type writer struct{ *crdt.Replica }

func newWriter(inc crdt.Inc) writer {
	return writer{crdt.NewReplica(crdt.State{Inc: inc, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()})}
}

func (w writer) put(t interface{ Fatal(...any) }, key, path string) *crdt.Op {
	ops, err := w.Put(crdt.Write{Key: key, Path: path, Kind: crdt.KindMap, HLC: crdt.HLCAt(int64(w.Seq()))})
	if err != nil {
		t.Fatal(err)
	}
	return ops[0]
}

func drain(q *queue) (ops []*crdt.Op) {
	for op := q.peek(); op != nil; op = q.peek() {
		ops = append(ops, op)
		q.pop()
	}
	return ops
}

// For any sequence of pushes and pops, applying the queue's output in any order has the
// same effect as applying all original ops. The queue's counters also stay consistent.
func TestQueueKeepsTheEffect(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		writers := []writer{newWriter(1), newWriter(2)}
		all, got := newWriter(8), newWriter(9)
		var q queue
		var out []*crdt.Op
		pushed := 0
		for range rapid.IntRange(1, 400).Draw(t, "steps") {
			w := writers[rapid.IntRange(0, 1).Draw(t, "writer")]
			key := fmt.Sprintf("k%d", rapid.IntRange(0, 45).Draw(t, "key"))
			var ops []*crdt.Op
			switch rapid.IntRange(0, 9).Draw(t, "step") {
			case 0:
				if op := q.peek(); op != nil {
					out = append(out, op)
					q.pop()
				}
			case 1:
				ops = w.Delete(key, 1)
			case 2:
				var dots []crdt.Dot
				for c := range w.Cells().(*crdt.MapCells).All() {
					dots = append(dots, c.Dot)
				}
				ops = w.Remove(dots[:min(len(dots), 3)], 1)
			default:
				ops = append(ops, w.put(t, key, rapid.SampledFrom([]string{"", "p"}).Draw(t, "path")))
			}
			for _, op := range ops {
				pushed++
				q.push(op)
				all.Apply(op)
				for _, other := range writers {
					other.Apply(op)
				}
			}
		}
		waiting := q.len()
		rest := drain(&q)
		if len(rest) != waiting || q.len() != 0 || q.bytes != 0 || q.spans != 0 || q.keys != nil {
			t.Fatalf("%d ops of %d drained, then %d ops, %d bytes", len(rest), waiting, q.len(), q.bytes)
		}
		out = append(out, rest...)
		if len(out)+int(q.coalesced) != pushed {
			t.Fatalf("%d sent and %d coalesced of %d", len(out), q.coalesced, pushed)
		}
		for _, op := range rapid.Permutation(out).Draw(t, "order") {
			got.Apply(op)
		}
		same(t, all, got)
	})
}

func same(t interface{ Fatalf(string, ...any) }, want, got writer) {
	if !want.Clock().Equal(got.Clock()) {
		t.Fatalf("clocks differ")
	}
	if !slices.Equal(want.Pending(), got.Pending()) {
		t.Fatalf("pending %v, want %v", got.Pending(), want.Pending())
	}
	a := slices.Collect(want.Cells().(*crdt.MapCells).All())
	b := slices.Collect(got.Cells().(*crdt.MapCells).All())
	if !slices.Equal(a, b) {
		t.Fatalf("%d cells, want %d", len(b), len(a))
	}
}

func TestQueueCoalescesHotKeys(t *testing.T) {
	w := newWriter(1)
	var q queue
	for i := range 100_000 {
		q.push(w.put(t, fmt.Sprintf("k%d", i%100), ""))
	}
	if q.len() > 100*(1000/maxCoverSpans+2) {
		t.Fatalf("%d ops wait for 100 keys", q.len())
	}
	for _, op := range drain(&q) {
		if op.Covers.Len() > crdt.MaxCovers || op.Removes.Len() > crdt.MaxRemoves {
			t.Fatalf("an op covers %d and removes %d dots", op.Covers.Len(), op.Removes.Len())
		}
	}
	// With a single key, the covered dots form one span, which could grow without
	// bound.
	for range 50_000 {
		q.push(w.put(t, "k", ""))
	}
	for i := range 40 {
		q.push(w.put(t, fmt.Sprint(i), "")) // exceed coalesceAbove
	}
	for range 50_000 {
		q.push(w.put(t, "k", ""))
	}
	for _, op := range drain(&q) {
		if op.Covers.Len() > crdt.MaxCovers || op.Removes.Len() > crdt.MaxRemoves {
			t.Fatalf("an op covers %d and removes %d dots", op.Covers.Len(), op.Removes.Len())
		}
	}
}
