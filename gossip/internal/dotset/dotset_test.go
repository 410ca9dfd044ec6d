package dotset

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

func TestMinusOfManySpans(t *testing.T) {
	var a, b crdt.Dots
	for i := range uint64(200_000) { // a quadratic implementation would take hours
		a = append(a, crdt.Span{Inc: 1, Lo: 4*i + 1, Hi: 4*i + 3})
		b = append(b, crdt.Span{Inc: 1, Lo: 4*i + 2, Hi: 4*i + 2})
	}
	if got := Minus(a, b); len(got) != 2*len(a) {
		t.Fatalf("%d spans", len(got))
	}
	if got := Minus(a, a); len(got) != 0 {
		t.Fatalf("%d spans", len(got))
	}
	most := crdt.Span{Inc: 1, Lo: 2, Hi: 1<<64 - 1}
	if got := Minus(crdt.Dots{most}, crdt.Dots{{Inc: 1, Lo: 5, Hi: 1<<64 - 1}}); len(got) != 1 || got[0] != (crdt.Span{Inc: 1, Lo: 2, Hi: 4}) {
		t.Fatalf("minus %v", got)
	}
}

func TestSpans(t *testing.T) {
	span := rapid.Custom(func(t *rapid.T) crdt.Span {
		lo := rapid.Uint64Range(1, 20).Draw(t, "lo")
		return crdt.Span{Inc: crdt.Inc(rapid.Uint64Range(1, 2).Draw(t, "inc")), Lo: lo, Hi: lo + rapid.Uint64Range(0, 4).Draw(t, "more")}
	})
	rapid.Check(t, func(t *rapid.T) {
		a, b := rapid.SliceOfN(span, 0, 8).Draw(t, "a"), rapid.SliceOfN(span, 0, 8).Draw(t, "b")
		var da, db crdt.Dots
		for _, sp := range a {
			da = da.With(sp)
		}
		for _, sp := range b {
			db = db.With(sp)
		}
		if got := Of(slices.Clone(a)); !slices.Equal(got, da) {
			t.Fatalf("Of %v = %v", a, got)
		}
		var rest crdt.Dots
		common := false
		for d := range da.All() {
			if db.Contains(d) {
				common = true
			} else {
				rest = rest.With(crdt.Span{Inc: d.Inc, Lo: d.Seq, Hi: d.Seq})
			}
		}
		if got := Minus(da, db); !slices.Equal(got, rest) {
			t.Fatalf("minus %v, want %v", got, rest)
		}
		if Overlap(da, db) != common {
			t.Fatalf("overlap %v", !common)
		}
		if Size(da) != da.Len() {
			t.Fatalf("size %d", Size(da))
		}
	})
	huge := crdt.Dots{{Inc: 1, Lo: 1, Hi: 1<<64 - 1}, {Inc: 2, Lo: 1, Hi: 1<<64 - 1}}
	if got := Size(huge); got != math.MaxInt {
		t.Fatalf("size of everything is %d", got)
	}
}
