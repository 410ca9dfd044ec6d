package reversal

import (
	"maps"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

// A unit is one position of a series.
type unit struct {
	series   Series
	half     int
	position uint64
}

type model map[unit]bool

func (s Set) units() model {
	m := make(model)
	for series, p := range s {
		for half, spans := range p {
			for _, sp := range spans {
				for x := sp.from; x < sp.to; x++ {
					m[unit{series, half, x}] = true
				}
			}
		}
	}
	return m
}

func between(series Series, from, to Totals) Set {
	return UpTo(map[Series]Totals{series: to}).Without(UpTo(map[Series]Totals{series: from}))
}

func drawSet(t *rapid.T) (s Set) {
	position := rapid.Uint64Range(0, 12)
	for range rapid.IntRange(0, 5).Draw(t, "ranges") {
		series := Series{1, rapid.Uint64Range(1, 2).Draw(t, "series")}
		s = s.Union(between(series, Totals{position.Draw(t, "from"), position.Draw(t, "from")}, Totals{position.Draw(t, "to"), position.Draw(t, "to")}))
	}
	return s
}

func TestSetMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := drawSet(t), drawSet(t)
		union, without, inB := a.units(), a.units(), b.units()
		maps.Copy(union, inB)
		maps.DeleteFunc(without, func(u unit, _ bool) bool { return inB[u] })
		for name, c := range map[string]struct {
			got  Set
			want model
		}{"Union": {a.Union(b), union}, "Without": {a.Without(b), without}} {
			decoded, ok := DecodeReverted(AppendReverted(nil, c.got))
			if sum := decoded.Sum(); !ok || !maps.Equal(decoded.units(), c.want) || sum[0]+sum[1] != uint64(len(c.want)) {
				t.Errorf("%s of %v and %v: got %v, decoded as %v", name, a, b, c.got, decoded)
			}
		}
	})
}

func TestLimitedKeepsNewestAdds(t *testing.T) {
	var s Set
	for x := range uint64(2 * maxSpans) {
		s = s.Union(between(Series{1, 1}, Totals{2 * x}, Totals{2*x + 1})).Limited()
	}
	if s.Sum() != (Totals{maxSpans}) || !s.units()[unit{Series{1, 1}, 0, 2 * maxSpans}] {
		t.Errorf("got %v", s)
	}
}

const encodedCheckpoint = "\x01\x07\x08\x09\x01\x01\x02\x01\x00\x0c\x01\x00\x03\x01\x01\x02\x01\x05\x07\x00"

// Replicas of all versions must read the same records.
func TestEncodingIsFrozen(t *testing.T) {
	series := Series{1, 2}
	want := Checkpoint{Value: 7, AsOf: Age{8, 9}, Seen: between(series, Totals{}, Totals{12, 3}), Adds: between(series, Totals{5}, Totals{12})}
	if got := want.Append(nil); string(got) != encodedCheckpoint {
		t.Errorf("got %q", got)
	}
	for size := range len(encodedCheckpoint) + 1 {
		got, ok := DecodeCheckpoint([]byte(encodedCheckpoint[:size]))
		if ok != (size == len(encodedCheckpoint)) || ok && !reflect.DeepEqual(got, want) {
			t.Errorf("%d bytes: got %v, %t", size, got, ok)
		}
	}
}

func FuzzDecodeCheckpoint(f *testing.F) {
	f.Add([]byte(encodedCheckpoint))
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, ok := DecodeCheckpoint(b); ok {
			if again, ok := DecodeCheckpoint(c.Append(nil)); !ok || !reflect.DeepEqual(again, c) {
				t.Errorf("%v decodes as %v", c, again)
			}
		}
	})
}
