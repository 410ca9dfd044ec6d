package gateways

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// A fixture is a Search with a table of members and a clock.
type fixture struct {
	*Search
	t       *testing.T
	members map[string]*Member
	now     time.Time
}

// newFixture returns a fixture in which the named members are alive.
func newFixture(t *testing.T, names ...string) *fixture {
	f := &fixture{Search: NewSearch(rand.New(rand.NewPCG(1, 2))), t: t, members: make(map[string]*Member), now: epoch}
	for _, name := range names {
		f.members[name] = &Member{Name: name, Addr: name + ":1", Inc: 1, Status: liveness.Alive, SupportsRelays: true, SupportsGateways: true}
	}
	return f
}

func (f *fixture) get(name string) Member {
	if m := f.members[name]; m != nil {
		return *m
	}
	return Member{Departed: true}
}

// tick returns the name of the member to test after d, or "".
func (f *fixture) tick(d time.Duration, linked float64) string {
	f.now = f.now.Add(d)
	if !f.Prune(f.get) {
		return ""
	}
	m, _ := f.Start(f.now, Health{LinkedShare: linked}, f.get)
	return m.Name
}

// find blocks a member, and finishes a search that reaches it through the given gateways.
func (f *fixture) find(name string, via ...string) {
	f.Block(f.now, f.get(name))
	f.Finish(f.now, Result{Member: name, Found: named(via...)}, f.get)
}

func (f *fixture) expect(what string, gateways ...string) {
	f.t.Helper()
	if !slices.Equal(f.Gateways(), named(gateways...)) || f.Partial() != (len(gateways) > 0) {
		f.t.Errorf("%s: the gateways are %v, want %v", what, f.Gateways(), gateways)
	}
}

func named(names ...string) (all []Gateway) {
	for _, name := range names {
		all = append(all, Gateway{Name: name})
	}
	return all
}

func TestWhenASearchStarts(t *testing.T) {
	for _, tc := range []struct {
		name            string
		old, everLinked bool
		linked          float64
		after           time.Duration
		want            bool
	}{
		{"healthy node, early", false, false, 1, searchDelay - 1, false},
		{"healthy node", false, false, 1, searchDelay, true},
		{"half of the links", false, false, 0.5, searchDelay / 4, true},
		{"old member, healthy node", true, false, 0.75, time.Hour, false},
		{"old member, node that has just started", true, false, 0, time.Second, false},
		{"old member, badly connected node", true, false, 0.25, searchDelay, true},
		{"one lost link", false, true, 0.75, time.Hour, false},
		{"short outage", false, true, 0.25, OutageDelay - 1, false},
		{"long outage", false, true, 0.25, OutageDelay, true},
	} {
		f := newFixture(t, "x")
		f.members["x"].SupportsGateways, f.members["x"].EverLinked = !tc.old, tc.everLinked
		f.Block(f.now, f.get("x"))
		if got := f.tick(tc.after, tc.linked) == "x"; got != tc.want {
			t.Errorf("%s: searches: %v, want %v", tc.name, got, tc.want)
		}
		if want := tc.linked < 0.5; f.KeepsLinks() != want {
			t.Errorf("%s: keeps its links: %v, want %v", tc.name, f.KeepsLinks(), want)
		}
	}
}

func TestOtherExplanationsUnblock(t *testing.T) {
	for name, edit := range map[string]func(*Member){
		"left":       func(m *Member) { m.Departed = true },
		"failed":     func(m *Member) { m.Status = liveness.Failed },
		"restarted":  func(m *Member) { m.Inc++ },
		"linked":     func(m *Member) { m.Linked = true },
		"behind NAT": func(m *Member) { m.HasRelays = true },
	} {
		f := newFixture(t, "x")
		f.Block(f.now, f.get("x"))
		edit(f.members["x"])
		if f.Prune(f.get) || f.IsBlocked("x") {
			t.Errorf("%s: the member is still blocked", name)
		}
	}
}

func TestBlockedMembersAreLimited(t *testing.T) {
	f := newFixture(t, "x")
	for i := range maxBlocked + 1 {
		m := f.get("x")
		m.Name = fmt.Sprint(i)
		if got, again := f.Block(f.now, m), f.Block(f.now, m); got != (i < maxBlocked) || again {
			t.Fatalf("member %d became blocked: %v, and again: %v", i, got, again)
		}
	}
}

func TestGatewaysLastWhileAMemberIsBlocked(t *testing.T) {
	f := newFixture(t, "x", "gw")
	f.find("x")
	if f.IsBlocked("x") {
		t.Error("a member that no candidate reaches is still blocked")
	}
	f.find("x", "gw")
	f.expect("found", "gw")
	if f.Block(f.now, f.get("gw")) {
		t.Error("a gateway became blocked")
	}
	f.members["x"].Status = liveness.Failed
	f.find("x")
	f.Prune(f.get)
	f.expect("the member seems to have failed, but the gateway has no link", "gw")
	if !f.Finish(f.now, Result{Member: "x", Direct: true}, f.get) {
		t.Error("streams still skip the direct path")
	}
	f.Prune(f.get)
	f.expect("reached directly")
}

func TestEachSiteKeepsAGateway(t *testing.T) {
	f := newFixture(t, "a", "b", "gwA", "gwB", "gwB2")
	f.find("a", "gwA")
	f.find("b", "gwB")
	f.expect("two sites", "gwB", "gwA")
	f.find("b", "gwB2")
	f.expect("replaced", "gwB2", "gwA")
	delete(f.members, "gwA")
	f.Prune(f.get)
	f.expect("departed", "gwB2")
}

func TestBackoff(t *testing.T) {
	f := newFixture(t, "x", "y", "gw")
	f.find("y", "gw")
	f.now = f.now.Add(time.Second)
	for range 5 {
		f.find("x", "gw")
	}
	if got := f.tick(maxSearchInterval/2, 1); got != "" {
		t.Errorf("tests %s during the backoff", got)
	}
	f.LinkDown(f.now, "gw")
	if got := f.tick(0, 1); got != "y" {
		t.Errorf("tests %q after the loss of the gateway, want y, whose test is the oldest", got)
	}
	if got := f.tick(time.Hour, 1); got != "" {
		t.Errorf("tests %s while a search is running", got)
	}
}

func TestRelaysOfAGatewayTakeItsPlace(t *testing.T) {
	f := newFixture(t, "x", "gw1", "gw2", "public", "down")
	f.find("x", "gw1", "gw2")
	f.members["down"].Status = liveness.Failed
	f.members["gw1"].Relays = []string{"public", "down"}
	f.members["gw2"].Relays = []string{"down"}
	if got, want := f.Relays(f.get), []string{"gw2", "public"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCandidates(t *testing.T) {
	f := newFixture(t, "x", "gw", "seed", "partial", "theirs", "old")
	f.find("x", "gw")
	f.members["old"].SupportsGateways = false
	f.members["partial"].Partial, f.members["partial"].Relays = true, []string{"theirs"}
	seed := Gateway{Name: "seed", SeedAddr: "published:1"}
	got := f.Candidates("x", seed, []string{"x", "old", "gw", "partial"}, f.get)
	if want := slices.Concat(named("gw", "seed"), []Gateway{seed}, named("theirs", "partial")); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestShortest(t *testing.T) {
	candidates := named("a", "b", "b", "c", "d", "e")
	for _, tc := range []struct {
		hops []byte
		want []Gateway
	}{
		{[]byte{0, 0, 0, 0, 0, 0}, nil},
		{[]byte{2, 0, 0, 2, 0, 0}, named("a", "c")},
		{[]byte{2, 1, 1, 1, 1, 1}, named("b", "c", "d")},
	} {
		if got := Shortest(candidates, tc.hops); !slices.Equal(got, tc.want) {
			t.Errorf("%v: got %v, want %v", tc.hops, got, tc.want)
		}
	}
}
