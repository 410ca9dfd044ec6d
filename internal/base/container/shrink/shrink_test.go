package shrink

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A Map keeps its entries when it shrinks. Package keyspace tests the effect on the heap.
func TestMap(t *testing.T) {
	const n = 20 * minPeak
	var m Map[int, int]
	m.Delete(0)
	for i := range n {
		m.Set(i, -i)
	}
	for i := range n - 2 {
		m.Delete(i)
		if m.Len() != n-i-1 || m.Has(i) || !m.Has(i+1) || m.Get(i+1) != -i-1 {
			t.Fatalf("wrong contents after deleting the keys up to %d", i)
		}
		if m.peak > max(minPeak, 4*m.Len()+3) {
			t.Fatalf("got a map for %d entries, want at most four times %d", m.peak, m.Len())
		}
	}
	keys, values := slices.Sorted(Keys(&m)), slices.Sorted(Values(&m))
	if !slices.Equal(keys, []int{n - 2, n - 1}) || !slices.Equal(values, []int{1 - n, 2 - n}) {
		t.Errorf("got the keys %v and the values %v, want the last two entries", keys, values)
	}
}

// A Map behaves like a map while it moves between no, one and several entries.
func TestSmallMap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var m Map[int, int]
		want := make(map[int]int)
		for step := range 8 {
			if key := r.IntN(3); r.IntN(2) == 0 {
				m.Set(key, step+1)
				want[key] = step + 1
			} else {
				m.Delete(key)
				delete(want, key)
			}
			for key := range 3 {
				if value, has := want[key]; m.Get(key) != value || m.Has(key) != has {
					t.Fatalf("key %d: got %d, %t; want %d, %t", key, m.Get(key), m.Has(key), value, has)
				}
			}
			keys, values := slices.Sorted(Keys(&m)), slices.Sorted(Values(&m))
			if m.Len() != len(want) || !slices.Equal(keys, slices.Sorted(maps.Keys(want))) || !slices.Equal(values, slices.Sorted(maps.Values(want))) {
				t.Fatalf("got %d entries, the keys %v and the values %v; want %v", m.Len(), keys, values, want)
			}
		}
	}
}

func TestSlice(t *testing.T) {
	for _, c := range []struct{ len, cap, want int }{{10, 100, 100}, {250, 1000, 1000}, {249, 1000, 498}, {0, 1000, 0}} {
		s := make([]int, c.len, c.cap)
		for i := range s {
			s[i] = i
		}
		if got := Slice(s); !slices.Equal(got, s) || cap(got) != c.want {
			t.Errorf("length %d, capacity %d: got length %d and capacity %d, want capacity %d", c.len, c.cap, len(got), cap(got), c.want)
		}
	}
}
