package reversal

import (
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

const positions = 12

// A model holds the marks of each position.
type model [2][positions]uint64

func drawRange(t *rapid.T) (from, to Totals) {
	position := rapid.Uint64Range(0, positions)
	return Totals{position.Draw(t, "from"), position.Draw(t, "from")}, Totals{position.Draw(t, "to"), position.Draw(t, "to")}
}

// drawMarks applies a few repairs, each of which keeps one range of the live positions.
func drawMarks(t *rapid.T) (p Profile, m model) {
	for range rapid.IntRange(0, 4).Draw(t, "repairs") {
		liveFrom, liveTo := drawRange(t)
		from, to := drawRange(t)
		p = Keep(p, Range(liveFrom, liveTo), Range(from, to))
		for i := range m {
			for x := liveFrom[i]; x < liveTo[i]; x++ {
				wanted, reverted := from[i] <= x && x < to[i], m[i][x]%2 == 1
				if wanted == reverted {
					m[i][x]++
				}
			}
		}
	}
	return p, m
}

func TestMarksMatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, m := drawMarks(t)
		q, other := drawMarks(t)
		var want Totals
		for i := range m {
			for x, n := range m[i] {
				for ; n < other[i][x]; n++ {
					want[(i+int(n)+1)%2]++
				}
			}
		}
		decoded := Decode(p.Append(nil))
		if got := decoded.Lacks(Max(decoded, q)); got != want {
			t.Errorf("%v lacks %v of %v, want %v", p, got, q, want)
		}
	})
}

func TestLimitedForgetsLowestPositions(t *testing.T) {
	var p Profile
	for x := range uint64(1000) {
		p = Max(p, Range(Totals{2 * x}, Totals{2*x + 1})).Limited()
	}
	const floor = 2000 - maxSteps
	if encoded := p.Append(nil); len(encoded) > MaxBytes || !reflect.DeepEqual(Decode(encoded), p) {
		t.Errorf("%d bytes decode to %v", len(encoded), Decode(encoded))
	}
	all := Range(Totals{}, Totals{2000})
	if got, want := p.Lacks(Max(p, all)), (Totals{0, (2000 - floor) / 2}); got != want {
		t.Errorf("it lacks %v, want %v", got, want)
	}
}

// Replicas of all versions must read the same marks.
func TestEncodingIsFrozen(t *testing.T) {
	const encoded = "\x02\x05\x00\x07\x01\x01\x03\x01"
	if got := Range(Totals{5, 0}, Totals{12, 3}).Append(nil); string(got) != encoded {
		t.Errorf("got %q", got)
	}
	for size := range len(encoded) {
		if p := Decode([]byte(encoded[:size])); !reflect.DeepEqual(p, Profile{}) {
			t.Errorf("%d bytes decode to %v", size, p)
		}
	}
}
