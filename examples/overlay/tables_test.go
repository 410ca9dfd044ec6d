package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func testNode(i int) Node {
	name := fmt.Sprintf("h%d", i)
	return Node{
		Name: name, VNI: 42, MAC: DeriveMAC(name),
		VTEP:   netip.AddrFrom4([4]byte{10, 250, 0, byte(i)}),
		Subnet: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 99, byte(i), 0}), 24),
		Token:  uint64(i),
	}
}

// testLeases returns the subnet claims of hosts h1 to h9.
func testLeases() (claims []Claim) {
	for i := 1; i <= 9; i++ {
		claims = append(claims, testNode(i).lease())
	}
	return claims
}

// testMove returns the claim for the j-th container of host home after it moved to host
// at.
func testMove(home, j, at int, token uint64) Claim {
	return Claim{hostPrefix(testEndpoint(home, j, at, token).IP), fmt.Sprintf("h%d", at), token}
}

func testEndpoint(home, j, at int, token uint64) Endpoint {
	name := fmt.Sprintf("c%d-%d", home, j)
	return Endpoint{
		IP: netip.AddrFrom4([4]byte{10, 99, byte(home), byte(j + 1)}), MAC: DeriveMAC(name),
		Node: fmt.Sprintf("h%d", at), Name: name, Token: token,
	}
}

// tables builds the expected kernel tables: entries for the gateway of each host, and
// for each endpoint at the host that it names.
func tables(hosts []Node, endpoints ...Endpoint) Tables {
	t := NewTables()
	vtep := map[string]netip.Addr{}
	for i := 1; i <= 9; i++ {
		vtep[testNode(i).Name] = testNode(i).VTEP
	}
	for _, n := range hosts {
		t.Forwards[Forward{MAC: n.MAC, VTEP: n.VTEP}] = true
		t.Neighbors[n.Gateway()] = n.MAC
	}
	for _, p := range endpoints {
		t.Forwards[Forward{MAC: p.MAC, VTEP: vtep[p.Node]}] = true
		t.Neighbors[p.IP] = p.MAC
	}
	return t
}

func TestDesired(t *testing.T) {
	h1, h2, h3 := testNode(1), testNode(2), testNode(3)
	foreign := testNode(3)
	foreign.VNI = 7
	sameMAC := testEndpoint(3, 1, 3, 3)
	sameMAC.MAC = testEndpoint(2, 1, 2, 2).MAC
	secondIP := testEndpoint(2, 2, 2, 2)
	secondIP.MAC = testEndpoint(2, 1, 2, 2).MAC
	onGateway := testEndpoint(2, 0, 2, 2) // 10.99.2.1
	stolenSubnet := testNode(3)
	stolenSubnet.Subnet, stolenSubnet.Token = h2.Subnet, h2.Token
	formerLease := testNode(2)
	formerLease.Token = 1
	home, moved := testEndpoint(2, 1, 2, 2), testEndpoint(2, 1, 3, 20)
	leases, withMove := testLeases(), append(testLeases(), testMove(2, 1, 3, 20))

	for _, c := range []struct {
		name      string
		nodes     []Node
		endpoints []Endpoint
		claims    []Claim // nil means testLeases()
		fences    Fences
		want      Tables
		refused   Refused
	}{
		{name: "empty", want: tables(nil)},
		{name: "own records need no entry", nodes: []Node{h1}, endpoints: []Endpoint{testEndpoint(1, 1, 1, 1)}, want: tables(nil)},
		{
			name: "remote records", nodes: []Node{h1, h2}, endpoints: []Endpoint{home, testEndpoint(2, 2, 2, 2)},
			want: tables([]Node{h2}, home, testEndpoint(2, 2, 2, 2)),
		},
		{
			name: "endpoints without their host", nodes: []Node{h1}, endpoints: []Endpoint{home},
			want: tables(nil), refused: Refused{NoNode: 1},
		},
		{
			name: "another network", nodes: []Node{h1, foreign}, endpoints: []Endpoint{testEndpoint(3, 1, 3, 3)},
			want: tables(nil), refused: Refused{OtherVNI: 1, NoNode: 1},
		},
		{
			name: "no lease", nodes: []Node{h1, h2}, endpoints: []Endpoint{home}, claims: []Claim{h1.lease()},
			want: tables(nil), refused: Refused{Unowned: 1, NoNode: 1},
		},
		{
			name: "records of a former lease", nodes: []Node{h1, formerLease}, endpoints: []Endpoint{testEndpoint(2, 1, 2, 1)},
			want: tables(nil), refused: Refused{Unowned: 1, NoNode: 1},
		},
		{
			name: "an endpoint of a former lease", nodes: []Node{h1, h2}, endpoints: []Endpoint{testEndpoint(2, 1, 2, 1)},
			want: tables([]Node{h2}), refused: Refused{Unowned: 1},
		},
		{
			name: "stale state, a later lease was seen", nodes: []Node{h1, h2}, endpoints: []Endpoint{home}, fences: Fences{h2.Subnet: 9},
			want: tables(nil), refused: Refused{Fenced: 1, NoNode: 1},
		},
		{
			name: "stale state, a later move was seen", nodes: []Node{h1, h2}, endpoints: []Endpoint{home}, fences: Fences{hostPrefix(home.IP): 9},
			want: tables([]Node{h2}), refused: Refused{Fenced: 1},
		},
		{
			name: "on another host without a claim", nodes: []Node{h1, h2, h3}, endpoints: []Endpoint{testEndpoint(2, 1, 3, 3)},
			want: tables([]Node{h2, h3}), refused: Refused{Unowned: 1},
		},
		{
			name: "on another host with its original host's token", nodes: []Node{h1, h2, h3}, endpoints: []Endpoint{testEndpoint(2, 1, 3, 2)},
			want: tables([]Node{h2, h3}), refused: Refused{Unowned: 1},
		},
		{
			name: "moved, the old record still there", nodes: []Node{h1, h2, h3}, endpoints: []Endpoint{home, moved}, claims: withMove,
			want: tables([]Node{h2, h3}, moved), refused: Refused{Unowned: 1},
		},
		{
			name: "announced before the move is visible", nodes: []Node{h1, h2, h3}, endpoints: []Endpoint{home, moved},
			want: tables([]Node{h2, h3}, home), refused: Refused{Unowned: 1},
		},
		{
			name: "moved here, the old record still there", nodes: []Node{h1, h2}, endpoints: []Endpoint{home, testEndpoint(2, 1, 1, 20)},
			claims: append(testLeases(), testMove(2, 1, 1, 20)),
			want:   tables([]Node{h2}), refused: Refused{Unowned: 1},
		},
		{
			name: "moved away, our record still there", nodes: []Node{h1, h2}, endpoints: []Endpoint{testEndpoint(1, 1, 1, 1), testEndpoint(1, 1, 2, 20)},
			claims: append(testLeases(), testMove(1, 1, 2, 20)),
			want:   tables([]Node{h2}, testEndpoint(1, 1, 2, 20)), refused: Refused{Unowned: 1},
		},
		{
			name: "moved to a host that died: its address until its session ends", nodes: []Node{h1, h2}, endpoints: []Endpoint{home, moved}, claims: withMove,
			want: tables([]Node{h2}), refused: Refused{NoNode: 1, Unowned: 1},
		},
		{
			name: "moved out of a /24 that is no longer leased", nodes: []Node{h1, h3}, endpoints: []Endpoint{moved},
			claims: []Claim{h1.lease(), h3.lease(), testMove(2, 1, 3, 20)},
			want:   tables([]Node{h3}, moved),
		},
		{
			name: "one MAC at two hosts: the later claim", nodes: []Node{h1, h2, h3}, endpoints: []Endpoint{home, sameMAC},
			want: tables([]Node{h2, h3}, sameMAC), refused: Refused{Outdated: 1},
		},
		{
			name: "one MAC with two addresses at one host", nodes: []Node{h1, h2}, endpoints: []Endpoint{home, secondIP},
			want: tables([]Node{h2}, home, secondIP),
		},
		{
			name: "an endpoint on the gateway's address", nodes: []Node{h1, h2}, endpoints: []Endpoint{onGateway},
			want: tables([]Node{h2}), refused: Refused{Outdated: 1},
		},
		{
			name: "two hosts with one subnet", nodes: []Node{h1, h2, stolenSubnet}, endpoints: []Endpoint{testEndpoint(2, 1, 3, 2)},
			want: tables([]Node{h2}), refused: Refused{Unowned: 1, NoNode: 1},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.claims == nil {
				c.claims = leases
			}
			got, refused := Desired("h1", 42, Records{c.nodes, c.endpoints, c.claims}, c.fences)
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("Desired = %v, want %v", got, c.want)
			}
			if refused != c.refused {
				t.Errorf("refused %+v, want %+v", refused, c.refused)
			}
		})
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
	for _, f := range c.DropForward {
		delete(k.Forwards, f)
	}
	for _, n := range c.DropNeighbor {
		delete(k.Neighbors, n.IP)
	}
}

// For any records in any order, Desired gives each MAC one VTEP, routes each neighbor
// to the host that owns it, and never points a host at itself. Hosts with the same
// records agree on the destination of every address.
func TestDesiredIsConsistent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var nodes []Node
		for i := 1; i <= 3; i++ {
			if rapid.Bool().Draw(t, "node exists") {
				nodes = append(nodes, testNode(i))
			}
		}
		var endpoints []Endpoint
		seen := map[string]bool{}
		claims := []Claim{testNode(1).lease(), testNode(2).lease()}
		for j := 1; j <= 2; j++ { // j = 0 would be the gateway
			if rapid.Bool().Draw(t, "moved") {
				claims = append(claims, testMove(1, j, rapid.IntRange(1, 3).Draw(t, "to"), rapid.Uint64Range(1, 3).Draw(t, "token")))
			}
		}
		owners := NewClaims(claims)
		for range rapid.IntRange(0, 8).Draw(t, "endpoints") {
			p := testEndpoint(rapid.IntRange(1, 3).Draw(t, "home"), rapid.IntRange(0, 2).Draw(t, "j"),
				rapid.IntRange(1, 3).Draw(t, "at"), rapid.Uint64Range(1, 3).Draw(t, "token"))
			p.MAC = DeriveMAC(rapid.SampledFrom([]string{"a", "b", "c", "h2"}).Draw(t, "mac"))
			p.Modified = time.Unix(rapid.Int64Range(0, 1).Draw(t, "modified"), 0)
			if !seen[p.Key()] {
				seen[p.Key()] = true
				endpoints = append(endpoints, p)
			}
		}
		destinations := map[netip.Addr]map[netip.Addr]bool{}
		for i := 1; i <= 3; i++ {
			self := testNode(i)
			got, refused := Desired(self.Name, 42, Records{nodes, endpoints, claims}, nil)
			shuffled, refused2 := Desired(self.Name, 42, Records{
				rapid.Permutation(nodes).Draw(t, "nodes"), rapid.Permutation(endpoints).Draw(t, "order"), rapid.Permutation(claims).Draw(t, "claims"),
			}, nil)
			if !reflect.DeepEqual(got, shuffled) || refused != refused2 {
				t.Fatalf("order matters: %v %v, %v %v", got, refused, shuffled, refused2)
			}
			end := map[MAC]netip.Addr{}
			for f := range got.Forwards {
				if _, twice := end[f.MAC]; twice {
					t.Fatalf("%v has two VTEPs", f.MAC)
				}
				if f.VTEP == self.VTEP {
					t.Fatalf("%v leads %s to itself", f.MAC, self.Name)
				}
				end[f.MAC] = f.VTEP
			}
			for ip, mac := range got.Neighbors {
				to, ok := end[mac]
				if !ok {
					t.Fatalf("no forwarding entry for neighbor %v", ip)
				}
				owner, _ := owners.Owner(ip)
				if !slices.ContainsFunc(nodes, func(n Node) bool { return n.VTEP == to && n.Name == owner.Node }) {
					t.Fatalf("%v leads to %v, which is not its owner %q", ip, to, owner.Node)
				}
				if destinations[ip] == nil {
					destinations[ip] = map[netip.Addr]bool{}
				}
				destinations[ip][to] = true
			}
		}
		for ip, ends := range destinations {
			if len(ends) > 1 {
				t.Fatalf("hosts disagree about %v: %v", ip, slices.Collect(maps.Keys(ends)))
			}
		}
	})
}
