package host

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/consensus/placement"
)

// healthySurvey is a survey of a system group whose voters a, b and c are caught up
// with their leader a.
func healthySurvey() (s *survey, group string) {
	k := placement.Keyspace{Name: System, Gen: 1, Voters: 3, Index: 1}
	var members []placement.Member
	for _, name := range []string{"a", "b", "c"} {
		k.Members = append(k.Members, placement.Replica{Server: name, ID: name + "/1"})
		members = append(members, placement.Member{Server: name, ID: name + "/1", Voter: true})
	}
	s = &survey{entries: []Entry{{Keyspace: k}}, reports: make(map[string]*report), later: make(map[string]*report)}
	for _, m := range members {
		s.reports[m.Server] = &report{Server: placement.Server{Name: m.Server, Disk: "1"}, Groups: map[string]groupReport{
			k.Group(): {Name: System, Leader: "a", Term: 2, Last: 10, Commit: 10, Members: members, Index: 1},
		}}
	}
	return s, k.Group()
}

func TestSurveyFacts(t *testing.T) {
	s, group := healthySurvey()
	edit := func(server string, change func(*groupReport)) {
		g := s.reports[server].Groups[group]
		change(&g)
		s.reports[server].Groups[group] = g
	}
	legacy := func(lag uint64) {
		s.reports["c"].legacy = true
		edit("c", func(g *groupReport) { g.Term, g.Last = 0, 0 })
		edit("a", func(g *groupReport) { g.Members[2].Lag = lag })
	}
	for _, c := range []struct {
		name   string
		change func()
		want   string // leader, states of the replicas, and whether it is safe to stop a server
	}{
		{"healthy", func() {}, "a healthy healthy healthy true"},
		{"no answer", func() { s.reports["c"] = nil }, "a healthy healthy unreachable false"},
		{"another disk", func() { s.reports["c"].Server.Disk = "2" }, "a healthy healthy wiped false"},
		{"shutting down", func() { s.reports["c"].Stopping = true }, "a healthy healthy stopped false"},
		{"replica not open", func() { clear(s.reports["c"].Groups) }, "a healthy healthy stopped false"},
		{"lacks one entry", func() { edit("c", func(g *groupReport) { g.Last = 9 }) }, "a healthy healthy behind false"},
		{"disk hangs", func() { edit("c", func(g *groupReport) { g.Stalled = true }) }, "a healthy healthy behind false"},
		{"cut off from the leader", func() { edit("c", func(g *groupReport) { g.Leader = "" }) }, "a healthy healthy behind false"},
		{"deposed leader", func() { edit("c", func(g *groupReport) { g.Leader, g.Term = "c", 1 }) }, "a healthy healthy behind false"},
		{"no leader", func() { edit("a", func(g *groupReport) { g.Leader = "" }) }, " behind behind behind false"},
		{"uncommitted change", func() { edit("a", func(g *groupReport) { g.Pending = true }) }, "a healthy healthy healthy false"},
		{"entry is outdated", func() { edit("a", func(g *groupReport) { g.Index, g.Members = 5, g.Members[:2] }) }, "a healthy healthy false"},
		{"entry has not arrived", func() { s.entries = nil }, "a healthy healthy healthy true"},
		{"older version", func() { legacy(3) }, "a healthy healthy healthy true"},
		{"older version, lagging", func() { legacy(maxLegacyLag + 1) }, "a healthy healthy behind false"},
		{"older version, never answered", func() { legacy(placement.UnknownLag) }, "a healthy healthy behind false"},
	} {
		s, _ = healthySurvey()
		c.change()
		f := s.facts()
		got := []string{f.Groups[0].Leader}
		for _, r := range f.Groups[0].Replicas {
			got = append(got, string(r.State))
		}
		if got := fmt.Sprint(strings.Join(got, " "), " ", f.SafeToStop()); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestDisplaces(t *testing.T) {
	self, former := placement.Replica{Server: "a", ID: "a/2"}, placement.Replica{Server: "a", ID: "a/1"}
	other := placement.Replica{Server: "b", ID: "b/1"}
	replace := &placement.Change{Add: []placement.Replica{self}, Remove: []string{former.ID}}
	for _, c := range []struct {
		name    string
		members []placement.Replica
		change  *placement.Change
		want    bool
	}{
		{"not replaced yet", []placement.Replica{former, other}, nil, true},
		{"promoted, but the old voter still counts", []placement.Replica{former, self, other}, replace, true},
		{"old voter removed first", []placement.Replica{other}, replace, true},
		{"replaced", []placement.Replica{self, other}, nil, false},
		{"replaced by another server", []placement.Replica{other}, nil, false},
		{"new server is being added", []placement.Replica{other}, &placement.Change{Add: replace.Add}, false},
	} {
		if got := displaces(&placement.Keyspace{Members: c.members, Change: c.change}, self); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
