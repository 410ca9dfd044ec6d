package gossip

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

// The ring matches a simple slice model: it holds the newest ops within its limits,
// tracks their size, and finds them by dot.
func TestRingEqualsSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := ring{
			maxOps:   rapid.IntRange(1, 300).Draw(t, "maxOps"),
			maxBytes: rapid.IntRange(1, 300).Draw(t, "maxBytes") * 60,
			maxAge:   time.Duration(rapid.IntRange(1, 300).Draw(t, "maxAge")),
		}
		type held struct {
			at int64
			op *crdt.Op
		}
		var model []held
		bytes := func() (n int) {
			for _, h := range model {
				n += outbox.OpBytes(h.op)
			}
			return n
		}
		cells := func() (n int) {
			for _, h := range model {
				n += 1 + len(h.op.More)
			}
			return n
		}
		var now int64
		var seq uint64
		for range rapid.IntRange(1, 12).Draw(t, "runs") {
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0:
				now += int64(rapid.IntRange(0, 200).Draw(t, "passes"))
				g.expire(now)
				for len(model) > 0 && now-model[0].at > int64(g.maxAge) {
					model = model[1:]
				}
			case 1:
				g.reset()
				model = nil
			default:
				for range rapid.IntRange(1, 200).Draw(t, "ops") {
					seq++
					op := &crdt.Op{Dot: crdt.Dot{Inc: 1, Seq: seq}, Key: fmt.Sprint(seq), Cell: &crdt.Cell{Value: make([]byte, seq%50)}}
					if seq%7 == 0 {
						op.More = make([]*crdt.Cell, seq%5)
						for i := range op.More {
							op.More[i] = &crdt.Cell{}
						}
					}
					g.push(now, op)
					model = append(model, held{now, op})
					now++
					for cells() > g.maxOps && len(model) > 1 || bytes() > g.maxBytes {
						model = model[1:]
					}
				}
			}
			if g.ops.Len() != len(model) || g.bytes != bytes() || g.cells != cells() {
				t.Fatalf("%d ops of %d bytes, want %d of %d", g.ops.Len(), g.bytes, len(model), bytes())
			}
			for i, h := range model {
				if g.at(i).op != h.op {
					t.Fatalf("op %d is %v, want %v", i, g.at(i).dot, h.op.Dot)
				}
			}
			found, missing := g.find(crdt.Dots{{Inc: 1, Lo: 1, Hi: seq + 1}}, nil)
			if len(found) != len(model) {
				t.Fatalf("found %d ops, want %d", len(found), len(model))
			}
			if want := (crdt.Span{Inc: 1, Lo: 1, Hi: seq + 1 - uint64(len(model))}); len(model) == 0 && (len(missing) != 1 || missing[0] != want) {
				t.Fatalf("missing %v, want %v", missing, want)
			}
		}
	})
}

// BenchmarkRing fills the ring to its default limit and then keeps pushing. "worst-us"
// is the thread CPU time of the slowest 16 consecutive pushes, as a median over the
// runs. Garbage collection is off, so that every allocation uses fresh memory.
func BenchmarkRing(b *testing.B) {
	const n, batch = 200_000, 16
	ops := make([]*crdt.Op, n)
	for i := range ops {
		ops[i] = &crdt.Op{Dot: crdt.Dot{Inc: 1, Seq: uint64(i) + 1}, Key: "key", Cell: &crdt.Cell{Value: make([]byte, 100)}}
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var times []int64
	for b.Loop() {
		g := ring{maxOps: 65_536, maxBytes: 64 << 20, maxAge: time.Minute}
		var worst int64
		for few := range slices.Chunk(ops, batch) {
			began := cputime.UsedByThread().Nanoseconds()
			for _, op := range few {
				g.push(0, op)
			}
			worst = max(worst, cputime.UsedByThread().Nanoseconds()-began)
		}
		times = append(times, worst)
	}
	slices.Sort(times)
	b.ReportMetric(float64(times[len(times)/2])/1000, "worst-us")
}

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

func TestRing(t *testing.T) {
	g := ring{maxOps: 300, maxBytes: 1 << 20, maxAge: 100}
	w := newWriter(1)
	var ops []*crdt.Op
	for i := range 1000 {
		op := w.put(t, fmt.Sprintf("k%d", i), "")
		if i%10 == 9 { // this op covers the previous one, as if they had been coalesced
			op.Covers = crdt.DotsOf(crdt.Dot{Inc: 1, Seq: op.Dot.Seq - 1})
		} else if i%10 == 8 {
			continue
		}
		ops = append(ops, op)
		g.push(int64(i), op)
	}
	if g.ops.Len() != 300 {
		t.Fatalf("%d ops held", g.ops.Len())
	}
	found, missing := g.find(crdt.Dots{{Inc: 1, Lo: 989, Hi: 990}, {Inc: 1, Lo: 998, Hi: 1005}, {Inc: 2, Lo: 1, Hi: 1 << 62}}, nil)
	var got []uint64
	for _, op := range found {
		got = append(got, op.Dot.Seq)
	}
	if want := []uint64{990, 998, 1000}; !slices.Equal(got, want) {
		t.Fatalf("found %v, want %v", got, want)
	}
	if want := (crdt.Dots{{Inc: 1, Lo: 1001, Hi: 1005}, {Inc: 2, Lo: 1, Hi: 1 << 62}}); !slices.Equal(missing, want) {
		t.Fatalf("missing %v, want %v", missing, want)
	}
	g.expire(1050)
	if g.at(0).at != 950 {
		t.Fatalf("the oldest op has time %d, want 950", g.at(0).at)
	}
	g.maxBytes = g.bytes / 2
	g.push(1050, ops[0])
	if g.bytes > g.maxBytes || g.ops.Len() == 0 {
		t.Fatalf("%d bytes, at most %d", g.bytes, g.maxBytes)
	}
	g.expire(1 << 40)
	if g.ops.Len() != 0 || g.bytes != 0 {
		t.Fatalf("%d ops, %d bytes after all expired", g.ops.Len(), g.bytes)
	}
}
