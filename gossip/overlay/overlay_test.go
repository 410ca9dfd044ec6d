package overlay

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// genMembers generates members in up to five zones, in random order.
func genMembers(t *rapid.T) []Member {
	n := rapid.IntRange(1, 60).Draw(t, "n")
	zones := rapid.IntRange(1, 5).Draw(t, "zones")
	offset := rapid.IntRange(0, 1_000_000).Draw(t, "offset")
	all := make([]Member, 0, n)
	for i := range n {
		all = append(all, Member{
			Name: fmt.Sprintf("node-%d", offset+i),
			Zone: fmt.Sprint("z", rapid.IntRange(1, zones).Draw(t, "zone")),
		})
	}
	return rapid.Permutation(all).Draw(t, "order")
}

// reached returns the number of members that are reachable from the first one through
// the neighbors function.
func reached(members []Member, neighbors func(string) []string) int {
	seen := map[string]bool{members[0].Name: true}
	for todo := []string{members[0].Name}; len(todo) > 0; {
		name := todo[0]
		todo = todo[1:]
		for _, next := range neighbors(name) {
			if !seen[next] {
				seen[next] = true
				todo = append(todo, next)
			}
		}
	}
	return len(seen)
}

func TestNeighbors(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		o := New(members)
		for _, m := range members {
			names, complete := o.Among(m.Name, all)
			if complete != (len(members) <= MaxComplete) || complete && len(names) != len(members)-1 {
				t.Fatalf("%d neighbors of %d members, complete %v", len(names), len(members), complete)
			}
			if !complete && len(names) > MaxDegree || !slices.IsSorted(names) || len(slices.Compact(slices.Clone(names))) != len(names) {
				t.Fatalf("neighbors are too many, unsorted or duplicated: %v", names)
			}
			for _, other := range names {
				back, _ := o.Among(other, all)
				if other == m.Name || !slices.Contains(back, m.Name) {
					t.Fatalf("%s has neighbor %s, whose neighbors are %v", m.Name, other, back)
				}
			}
		}
		if got := reached(members, func(n string) []string { names, _ := o.Among(n, all); return names }); got != len(members) {
			t.Fatalf("%d of %d reached", got, len(members))
		}
	})
}

// Each ring contains every member exactly once. On the zoned rings, the members of a
// zone are contiguous.
func TestEachRingHasAllMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		o := New(members)
		want := make([]string, 0, len(members))
		zones := make(map[string]bool)
		for _, m := range members {
			want = append(want, m.Name)
			zones[m.Zone] = true
		}
		slices.Sort(want)
		for i, ring := range o.rings {
			var got []string
			borders := 0
			for j, p := range ring {
				got = append(got, p.name)
				if o.zones[p.name] != o.zones[ring[(j+1)%len(ring)].name] {
					borders++
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Fatalf("ring %d holds %v", i, got)
			}
			if i < zonedRings && len(zones) > 1 && borders != len(zones) {
				t.Fatalf("ring %d has %d borders of %d zones", i, borders, len(zones))
			}
		}
	})
}

// Adding members one by one, in any order, gives the same topology as New.
func TestIncremental(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		at := rapid.IntRange(0, len(members)).Draw(t, "at")
		o, want := New(members[:at]), New(members)
		for _, m := range members[at:] {
			o.add(m)
		}
		if o.Len() != len(members) {
			t.Fatalf("%d members", o.Len())
		}
		for i := range o.rings {
			if !slices.Equal(o.rings[i], want.rings[i]) {
				t.Fatalf("ring %d is %v, want %v", i, o.rings[i], want.rings[i])
			}
		}
	})
}

// A joining member changes the neighbors of at most 8 others.
func TestChurnIsLocal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		for i := range MaxComplete {
			members = append(members, Member{fmt.Sprint("more-", i), "z1"})
		}
		o := New(members)
		before := make(map[string][]string)
		for _, m := range members {
			before[m.Name], _ = o.Among(m.Name, all)
		}
		o.add(Member{"joiner", rapid.SampledFrom([]string{"z1", "z2", "new"}).Draw(t, "zone")})
		changed := 0
		for name, names := range before {
			if now, _ := o.Among(name, all); !slices.Equal(names, now) {
				changed++
			}
		}
		if changed == 0 || changed > MaxDegree {
			t.Fatalf("the neighbors of %d of %d members changed", changed, len(members))
		}
	})
}

func TestPartner(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		o := New(members)
		self := members[0].Name
		drawn := make(map[string]int)
		for i := range 2 * (len(members) - 1) {
			drawn[o.Partner(self, uint64(i))]++
		}
		for _, m := range members[1:] {
			if drawn[m.Name] != 2 {
				t.Fatalf("%s was drawn %d times", m.Name, drawn[m.Name])
			}
		}
		if drawn[self] > 0 || len(members) == 1 && o.Partner(self, 7) != "" {
			t.Fatal("a member was chosen as its own partner")
		}
		if !o.Has(o.Partner("non-member", 1<<63)) {
			t.Fatal("the partner of a non-member is not a member")
		}
	})
	if got := New(nil).Partner("a", 1); got != "" {
		t.Fatalf("got partner %q in an empty topology", got)
	}
	if names, complete := New(nil).Among("a", all); names != nil || complete {
		t.Fatal("a non-member has neighbors")
	}
}

func big(n int) (members []Member) {
	for i := range n {
		members = append(members, Member{fmt.Sprintf("node-%05d", i), fmt.Sprint("z", i%3)})
	}
	return members
}

func TestDegreeOfALargeTopology(t *testing.T) {
	const n = 10_000
	members := big(n)
	o := New(members)
	links, within := 0, 0
	for _, m := range members {
		names, _ := o.Among(m.Name, all)
		links += len(names)
		for _, other := range names {
			if o.zones[other] == m.Zone {
				within++
			}
		}
	}
	if mean := float64(links) / n; mean < 7.9 {
		t.Errorf("mean degree %.2f", mean)
	}
	if part := float64(within) / float64(links); part < 0.6 || part > 0.75 { // expect 2/3: all links on the two zoned rings, and a third of the others
		t.Errorf("%.2f of the links stay within a zone", part)
	}
}

func BenchmarkNeighbors(b *testing.B) {
	members := big(10_000)
	o := New(members)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		o.Among(members[i%len(members)].Name, all)
	}
}
