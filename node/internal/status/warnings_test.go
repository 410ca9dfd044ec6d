package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
)

func TestClockSkewWarning(t *testing.T) {
	for _, tt := range []struct {
		offsets []time.Duration
		want    string
	}{
		{[]time.Duration{3 * time.Second, 4 * time.Second}, ""},
		{[]time.Duration{3 * time.Second, 4 * time.Second, 0}, "the clock of this node is 3s behind those of its 3 neighbors: set it"},
		{[]time.Duration{-3 * time.Second, -4 * time.Second, 0}, "the clock of this node is 3s ahead of those of its 3 neighbors: set it"},
		{[]time.Duration{-time.Hour, time.Second, 2 * time.Second}, ""},
	} {
		if got := fmt.Sprint(clockSkewWarnings(tt.offsets)); got != "["+tt.want+"]" {
			t.Errorf("%v: got %q, want %q", tt.offsets, got, tt.want)
		}
	}
}

func TestOldMemberWarnings(t *testing.T) {
	members := []*peers.Member{
		{Name: "new", Inc: 1, Status: mesh.StatusAlive, Level: mesh.LatestLevel()},
		{Name: "serf", Status: mesh.StatusAlive},
		{Name: "gone", Inc: 1, Status: mesh.StatusLeft},
		{Name: "old", Inc: 1, Status: mesh.StatusAlive, Level: 2},
	}
	if got := oldMemberWarnings(members[:3], []string{"redis"}); got != nil {
		t.Errorf("without an old member: got %v", got)
	}
	if got := oldMemberWarnings(members, []string{"redis"}); len(got) != 1 || !strings.HasSuffix(got[0].String(), "(redis): upgrade or remove old") {
		t.Errorf("with an old member: got %v", got)
	}
}

func TestWarningsAreLoggedOnce(t *testing.T) {
	var logged loggedWarnings
	now := time.Unix(1_000_000, 0)
	step := func(after time.Duration, appeared, cleared int, all ...problem.Problem) {
		t.Helper()
		now = now.Add(after)
		if a, c := logged.update(now, all); len(a) != appeared || len(c) != cleared {
			t.Errorf("got %v appeared and %v cleared, want %d and %d", a, c, appeared, cleared)
		}
	}
	clock := func(cause string) problem.Problem { return problem.Problem{Code: problem.Clock, Cause: cause} }
	step(0, 1, 0, clock("1 s"))
	step(time.Second, 0, 0, clock("2 s"))
	step(time.Second, 0, 0)
	step(time.Second, 1, 0, clock("3 s"), problem.Problem{Code: problem.DiskFull, Cause: "full"})
	step(clearDelay, 0, 1, clock("4 s"))
	step(clearDelay, 0, 1)
	var many []problem.Problem
	for i := range 2 * report.MaxWarnings {
		many = append(many, problem.Problem{Code: problem.Member, Subject: strings.Repeat("x", i)})
	}
	step(0, report.MaxWarnings, 0, many...)
}

func TestDescriptorWarnings(t *testing.T) {
	if got := descriptorWarnings(819, 1024); len(got) != 0 {
		t.Errorf("below the threshold: got %q, want none", got)
	}
	if got := descriptorWarnings(0, 0); len(got) != 0 {
		t.Errorf("unknown limit: got %q, want none", got)
	}
	got := descriptorWarnings(820, 1024)
	if len(got) != 1 || !strings.Contains(got[0].Cause, "820 of 1024 file descriptors") || !strings.Contains(got[0].Fix, "LimitNOFILE") {
		t.Errorf("at the threshold: got %q, want one warning with the counts and the fix", got)
	}
}

func TestCompareAdvice(t *testing.T) {
	for _, c := range []struct {
		name     string
		shadowed bool
		want     string
	}{
		{"config", false, "meshkv diff config n1 n2"},
		{"locks", true, "meshkv diff locks~eventual n1 n2"},
		{"locks~strong", false, "meshkv keyspace check locks"},
	} {
		if got := compareAdvice(c.name, c.shadowed, "n1", "n2"); !strings.HasPrefix(got, "'"+c.want+"'") {
			t.Errorf("%s: got %q, want the command %q", c.name, got, c.want)
		}
	}
}
