package overlay

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// Filtering a topology with Among gives the same neighbors as building a topology of
// the filtered members.
func TestAmongIsTheTopologyOfTheView(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{1, 2, 9, 17, 18, 19, 40, 200} {
		var members []Member
		for i := range n {
			members = append(members, Member{Name: fmt.Sprintf("node-%d", i), Zone: fmt.Sprintf("z%d", i%3)})
		}
		o := New(members)
		for range 20 {
			share := rng.IntN(101)
			seen := map[string]bool{}
			var view []Member
			for _, m := range members {
				if rng.IntN(100) < share || m.Name == "node-0" {
					seen[m.Name] = true
					view = append(view, m)
				}
			}
			got, complete := o.Among("node-0", func(name string) bool { return seen[name] })
			want, wantComplete := New(view).Among("node-0", all)
			if !slices.Equal(got, want) || complete != wantComplete {
				t.Fatalf("%d of %d: %v %v, want %v %v", len(view), n, got, complete, want, wantComplete)
			}
		}
	}
	if names, _ := New(nil).Among("x", func(string) bool { return true }); names != nil {
		t.Fatalf("a non-member has neighbors %v", names)
	}
}
