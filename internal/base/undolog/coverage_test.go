package undolog

import "testing"

func TestLateWrites(t *testing.T) {
	q := Query{AtMs: 10_000}
	for name, tt := range map[string]struct {
		made, arrived int64
		want          int
	}{
		"usual lag":                 {9_900, 10_100, 0},
		"made long before":          {5_000, 10_100, 1},
		"made just before, held up": {9_900, 13_000, 1},
		"made afterwards, held up":  {10_100, 13_000, 0},
	} {
		r := record{at: tt.arrived, delay: tt.arrived - tt.made, added: []cellID{{key: "k"}}}
		if got := r.late(q); got != tt.want {
			t.Errorf("%s: got %d late changes, want %d", name, got, tt.want)
		}
	}
}
