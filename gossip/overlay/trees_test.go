package overlay

import (
	"fmt"
	"slices"
	"testing"
)

// In each zone, every member but one has exactly one parent, which is a neighbor.
func TestTreesSpanEachZone(t *testing.T) {
	for _, zones := range []int{1, 3} {
		var members []Member
		for i := range 100 {
			members = append(members, Member{Name: fmt.Sprint("n", i), Zone: fmt.Sprint(i % zones)})
		}
		z := NewZones(members, true)
		for _, origin := range members[:10] {
			parents := make(map[string]int)
			for _, m := range members {
				links := z.Links(m.Name, func(string) bool { return true })
				for _, child := range z.Trees(m.Name).Children(origin.Name) {
					if parents[child]++; !slices.Contains(links.Tree, child) {
						t.Errorf("%s forwards to %s, which is not its neighbor", m.Name, child)
					}
				}
			}
			for _, m := range members {
				bridges := z.Links(m.Name, func(string) bool { return true }).Bridge
				want := 1
				if m == origin || m.Zone != origin.Zone && len(bridges) > 0 {
					want = 0
				}
				if parents[m.Name] != want {
					t.Errorf("%d zones: %s gets the writes of %s from %d members, want %d", zones, m.Name, origin.Name, parents[m.Name], want)
				}
			}
		}
	}
}
