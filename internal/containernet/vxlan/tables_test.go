package vxlan

import (
	"maps"
	"net/netip"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

func addr(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i), 0}) }

func TestDesiredRejectsLaterConflicts(t *testing.T) {
	target := func(host string, ip int, mac string) Target {
		return Target{Host: host, VTEP: addr(100 + len(host)), IP: addr(ip), MAC: DeriveMAC(mac), Subnet: netip.PrefixFrom(addr(ip), 24)}
	}
	self, peer := target("self", 1, "self"), target("a", 2, "a")
	losers := []Target{target("bb", 1, "b"), target("bb", 2, "b"), target("bb", 3, "a")}
	got, rejected := Desired("self", append([]Target{self, peer}, losers...))
	want := Tables{
		Forwards:  map[Forward]bool{{peer.MAC, peer.VTEP}: true},
		Neighbors: map[netip.Addr]MAC{peer.IP: peer.MAC},
		Routes:    map[Route]bool{{Subnet: peer.Subnet, Via: peer.IP}: true},
	}
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(rejected, losers) {
		t.Errorf("got %v and rejected %v, want %v and %v", got, rejected, want, losers)
	}
}

func TestDiff(t *testing.T) {
	a, b, c := DeriveMAC("a"), DeriveMAC("b"), DeriveMAC("c")
	v1, v2 := netip.MustParseAddr("10.250.0.1"), netip.MustParseAddr("10.250.0.2")
	ip1, ip2, ip3 := netip.MustParseAddr("10.99.0.1"), netip.MustParseAddr("10.99.0.2"), netip.MustParseAddr("10.99.0.3")
	want := Tables{
		Forwards:  map[Forward]bool{{a, v1}: true, {b, v2}: true},
		Neighbors: map[netip.Addr]MAC{ip1: a, ip2: b},
	}
	have := Tables{
		Forwards:  map[Forward]bool{{a, v1}: true, {b, v1}: true, {c, v1}: true},
		Neighbors: map[netip.Addr]MAC{ip1: c, ip3: b},
	}
	got := Diff(want, have)
	for _, check := range []struct {
		what      string
		got, want any
	}{
		{"set forwards", got.SetForward, []Forward{{b, v2}}},
		{"set neighbors", got.SetNeighbor, []Neighbor{{ip1, a}, {ip2, b}}},
		{"dropped neighbors", got.DropNeighbor, []Neighbor{{ip3, b}}},
		{"number of dropped forwards", len(got.DropForward), 2},
		{"length", got.Len(), 6},
	} {
		if !reflect.DeepEqual(check.got, check.want) {
			t.Errorf("%s: %v, want %v", check.what, check.got, check.want)
		}
	}
}

// fakeKernel behaves like a VXLAN device. Setting a forward replaces one existing VTEP
// of its MAC, and dropping a neighbor ignores the MAC.
type fakeKernel struct{ Tables }

func (k fakeKernel) apply(c Changes) {
	for _, f := range c.SetForward {
		for g := range k.Forwards {
			if g.MAC == f.MAC {
				delete(k.Forwards, g)
				break
			}
		}
		k.Forwards[f] = true
	}
	for _, n := range c.SetNeighbor {
		k.Neighbors[n.IP] = n.MAC
	}
	for _, r := range c.SetRoute {
		maps.DeleteFunc(k.Routes, func(old Route, _ bool) bool { return old.Subnet == r.Subnet })
		k.Routes[r] = true
	}
	for _, r := range c.DropRoute {
		delete(k.Routes, r)
	}
	for _, f := range c.DropForward {
		delete(k.Forwards, f)
	}
	for _, n := range c.DropNeighbor {
		delete(k.Neighbors, n.IP)
	}
}

func genTables(t *rapid.T, name string, hosts int) Tables {
	tb := NewTables()
	macs := rapid.SampledFrom([]MAC{DeriveMAC("a"), DeriveMAC("b"), DeriveMAC("c")})
	for range rapid.IntRange(0, 5).Draw(t, name+" forwards") {
		f := Forward{macs.Draw(t, "mac"), addr(rapid.IntRange(1, hosts).Draw(t, "vtep"))}
		tb.Forwards[f] = true
	}
	for range rapid.IntRange(0, 4).Draw(t, name+" neighbors") {
		tb.Neighbors[addr(rapid.IntRange(1, 3).Draw(t, "ip"))] = macs.Draw(t, "mac")
	}
	for range rapid.IntRange(0, 3).Draw(t, name+" routes") {
		subnet := netip.PrefixFrom(addr(rapid.IntRange(1, 3).Draw(t, "subnet")), 24)
		tb.Routes[Route{Subnet: subnet, Via: addr(rapid.IntRange(1, hosts).Draw(t, "via"))}] = true
	}
	return tb
}

// Applying Diff makes a Linux-like kernel match the desired tables from any initial
// state, provided that each MAC has one desired VTEP.
func TestDiffMakesTheKernelEqual(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want, k := genTables(t, "want", 1), fakeKernel{genTables(t, "have", 3)}
		k.apply(Diff(want, k.Tables))
		if !reflect.DeepEqual(k.Tables, want) {
			t.Fatalf("the kernel holds %v, want %v", k.Tables, want)
		}
		if c := Diff(want, k.Tables); c.Len() != 0 {
			t.Fatalf("equal tables differ: %+v", c)
		}
	})
}
