package overlay

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func all(string) bool { return true }

func (l Links) names() []string { return slices.Concat(l.Direct, l.Tree, l.Bridge, l.Reserve) }

// genView generates members and a partial view of them. seen lists the members in the
// view, and in tests for them by name.
func genView(t *rapid.T) (members, seen []Member, in func(string) bool) {
	members = genMembers(t)
	hidden := make(map[string]bool)
	for _, m := range members[1:] {
		if hidden[m.Name] = rapid.IntRange(0, 3).Draw(t, "hidden") == 0; !hidden[m.Name] {
			seen = append(seen, m)
		}
	}
	return members, append(seen, members[0]), func(name string) bool { return !hidden[name] }
}

// The links within zones and the bridges connect all members, both ends of a link agree
// on its role, and each pair of zones has exactly one bridge.
func TestZones(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		z := NewZones(members, true)
		sizes := make(map[string]int)
		for _, m := range members {
			sizes[m.Zone]++
		}
		across := 0
		for _, m := range members {
			l := z.Links(m.Name, all)
			names := l.names()
			slices.Sort(names)
			if len(slices.Compact(names)) != len(l.Direct)+len(l.Tree)+len(l.Bridge)+len(l.Reserve) || slices.Contains(names, m.Name) {
				t.Fatalf("%s has %+v", m.Name, l)
			}
			for _, kind := range []func(Links) []string{
				func(l Links) []string { return l.Direct }, func(l Links) []string { return l.Tree },
				func(l Links) []string { return l.Bridge }, func(l Links) []string { return l.Reserve },
			} {
				for _, peer := range kind(l) {
					if !slices.Contains(kind(z.Links(peer, all)), m.Name) {
						t.Fatalf("%s has %+v, %s has %+v", m.Name, l, peer, z.Links(peer, all))
					}
				}
			}
			across += len(l.Bridge)
		}
		if got := reached(members, func(n string) []string { l := z.Links(n, all); return slices.Concat(l.Direct, l.Tree, l.Bridge) }); got != len(members) {
			t.Fatalf("%d of %d reached", got, len(members))
		}
		if n := len(sizes); n < len(members) && across != n*(n-1) {
			t.Fatalf("%d ends of links between %d zones", across, n)
		}
	})
}

// If a zone's primary gateway fails, the reserve links keep the zones connected.
func TestReservesReplaceBridges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		for i := range 6 { // make sure that each zone has several members
			members = append(members, Member{fmt.Sprint("more-", i), fmt.Sprint("z", 1+i%2)}, Member{fmt.Sprint("else-", i), fmt.Sprint("z", 1+i%2)})
		}
		members = slices.DeleteFunc(members, func(m Member) bool { return m.Zone > "z2" })
		z := NewZones(members, true)
		dead := z.within["z1"].first(1, all)[0]
		left := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Name == dead })
		got := reached(left, func(n string) []string {
			return slices.DeleteFunc(z.Links(n, all).names(), func(name string) bool { return name == dead })
		})
		if got != len(left) {
			t.Fatalf("%d of %d reached without %s", got, len(left), dead)
		}
	})
}

// Links for a partial view equals Links in a topology of only the visible members. That
// also holds for a topology built with Add.
func TestZonesInView(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members, seen, in := genView(t)
		self := members[0].Name
		whole, part, grown := NewZones(members, true), NewZones(seen, true), NewZones(nil, true)
		for _, m := range members {
			grown.Add(m)
		}
		want := fmt.Sprintf("%v", part.Links(self, all))
		if got := fmt.Sprintf("%v", whole.Links(self, in)); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		if got := fmt.Sprintf("%v", grown.Links(self, in)); got != want {
			t.Fatalf("grown: got %s, want %s", got, want)
		}
	})
}

// With a single zone, one zone per member, or bridging turned off, Zones gives the same
// neighbors as a plain Overlay.
func TestNoZonesNoBridges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := genMembers(t)
		kind := rapid.IntRange(0, 2).Draw(t, "kind")
		for i := range members {
			switch kind {
			case 0:
				members[i].Zone = ""
			case 1:
				members[i].Zone = members[i].Name
			}
		}
		z, o := NewZones(members, kind < 2), New(members)
		for _, m := range members {
			l := z.Links(m.Name, all)
			want, complete := o.Among(m.Name, all)
			if got := l.names(); !slices.Equal(got, want) || l.Complete != complete || complete != (len(l.Tree) == 0) || len(l.Reserve) > 0 {
				t.Fatalf("got %+v, want %v", l, want)
			}
		}
	})
}

// A gateway has a bounded number of links, however many zones there are.
func TestManyZones(t *testing.T) {
	var members []Member
	for i := range 300 {
		members = append(members, Member{fmt.Sprint("n", i), fmt.Sprint("z", i/2)})
	}
	z := NewZones(members, true)
	for _, m := range members {
		if l := z.Links(m.Name, all); len(l.Tree)+len(l.Reserve) > bridges*MaxDegree {
			t.Errorf("%s has %d tree links and %d reserve links", m.Name, len(l.Tree), len(l.Reserve))
		}
	}
	if got := reached(members, func(n string) []string { l := z.Links(n, all); return append(l.Direct, l.Tree...) }); got != len(members) {
		t.Errorf("%d of %d reached", got, len(members))
	}
}

// Anti-entropy partners include members of other zones, so that zones converge even if
// all bridges are down.
func TestPartnersOfOtherZones(t *testing.T) {
	z := NewZones([]Member{{"a", "x"}, {"b", "x"}, {"c", "x"}, {"d", "y"}, {"e", "y"}}, true)
	drawn := make(map[string]bool)
	for draw := range uint64(4) {
		drawn[z.Partner("a", draw)] = true
	}
	if !drawn["d"] || !drawn["e"] {
		t.Errorf("drawn: %v", drawn)
	}
}
