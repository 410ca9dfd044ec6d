package health

import (
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const modelServers = 6

// randomFacts returns up to three groups on six servers. Each group has a leader
// with a high probability, whether or not its voters could elect one.
func randomFacts(r *rand.Rand) (f Facts) {
	zones := 1 + r.IntN(4)
	for i := range modelServers {
		f.Servers = append(f.Servers, Server{Name: fmt.Sprint(i), Zone: fmt.Sprint("z", r.IntN(zones)), Up: true, Registered: true})
	}
	bad := []State{Unknown, Behind, Stopped, Unreachable, Wiped}
	sickness := r.Float64() * r.Float64()
	for _, name := range []string{SystemGroup, "a", "b"}[:1+r.IntN(3)] {
		g := Group{Name: name, Keyspaces: []string{name}, Wanted: 3}
		for n, i := range r.Perm(modelServers)[:1+r.IntN(modelServers)] {
			s := f.Servers[i]
			replica := Replica{ID: s.Name + "/disk", Server: s.Name, Zone: s.Zone, Voter: n == 0 || r.IntN(10) > 0, State: Healthy}
			if r.Float64() < sickness {
				replica.State = bad[r.IntN(len(bad))]
			}
			g.Replicas = append(g.Replicas, replica)
		}
		if r.IntN(10) > 0 {
			g.Leader = g.Replicas[0].Server
		}
		f.Groups = append(f.Groups, g)
	}
	return f
}

// hasMajorities is the model: in every group, more than half of the voters work.
func hasMajorities(f Facts, works func(Replica) bool) bool {
	for _, g := range f.Groups {
		votes := 0
		for _, r := range g.Replicas {
			switch {
			case r.Voter && works(r):
				votes++
			case r.Voter:
				votes--
			}
		}
		if votes <= 0 {
			return false
		}
	}
	return true
}

// TestToleranceMatchesModel compares the formula with trying every set of failed
// servers and every failed zone.
func TestToleranceMatchesModel(t *testing.T) {
	r := rand.New(rand.NewPCG(tier.Seed(t), 0))
	seen := make(map[int]bool)
	for range tier.Size(2000, 200_000) {
		f := randomFacts(r)
		led := !slices.ContainsFunc(f.Groups, func(g Group) bool { return g.Leader == "" })
		for _, p := range f.Problems() {
			if p.Code == "" || p.Cause == "" || p.Fix == "" {
				t.Fatalf("incomplete problem: %#v", p)
			}
		}
		fatal := modelServers // size of the smallest set of servers that stops a group
		for set := range uint(1 << modelServers) {
			if !led || !hasMajorities(f, func(r Replica) bool { return r.State == Healthy && set>>(r.Server[0]-'0')&1 == 0 }) {
				fatal = min(fatal, bits.OnesCount(set))
			}
		}
		lost := !hasMajorities(f, func(r Replica) bool { return !r.State.Missing() })
		got, known := f.Tolerance()
		seen[got] = true
		if !known || lost != (got < 0) || !lost && got != max(fatal-1, 0) {
			t.Fatalf("tolerance %d, but %d failures are fatal and quorum lost is %v: %+v", got, fatal, lost, f)
		}
		survives := led
		for _, s := range f.Servers {
			survives = survives && hasMajorities(f, func(r Replica) bool { return r.State == Healthy && r.Zone != s.Zone })
		}
		if f.SurvivesZoneLoss() != survives {
			t.Fatalf("SurvivesZoneLoss is %v: %+v", !survives, f)
		}
		if safe := f.SafeToStop(); safe && fatal < 2 || safe != (len(f.UnsafeReasons()) == 0) {
			t.Fatalf("SafeToStop is %v with reasons %q, and %d failures are fatal: %+v", safe, f.UnsafeReasons(), fatal, f)
		}
		sick := slices.ContainsFunc(f.Groups, func(g Group) bool {
			return slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.State != Healthy })
		})
		if (sick || !led) && len(f.Problems()) == 0 {
			t.Fatalf("no problem is reported: %+v", f)
		}
	}
	for _, tolerance := range []int{-2, -1, 0, 1, 2} {
		if !seen[tolerance] {
			t.Errorf("no case had tolerance %d", tolerance)
		}
	}
}

// scene builds facts in which the system group and the keyspace "locks" have the same
// voters. Each server is written NAME[@ZONE][:STATE]. The state "spare" marks a
// server without replicas, "down" such a server that does not answer, and "draining" a healthy voter that was decommissioned.
func scene(servers string) (f Facts) {
	g := Group{Name: SystemGroup, Wanted: 3}
	for word := range strings.FieldsSeq(servers) {
		word, state, _ := strings.Cut(word, ":")
		name, zone, _ := strings.Cut(word, "@")
		f.Servers = append(f.Servers, Server{Name: name, Zone: zone, Up: state != string(Unreachable) && state != "down", Registered: true, Draining: state == "draining"})
		if state == "full-spare" {
			f.Servers[len(f.Servers)-1].DiskFull, state = true, "spare"
		}
		if state == "" || state == "draining" {
			state = string(Healthy)
		}
		full := state == "full"
		if full {
			state = string(Behind)
		}
		if state != "spare" && state != "down" {
			g.Replicas = append(g.Replicas, Replica{ID: name + "/disk", Server: name, Zone: zone, Voter: true, State: State(state), DiskFull: full})
		}
	}
	if !g.QuorumLost() {
		g.Leader = g.Replicas[0].Server
	}
	locks := g
	locks.Name, locks.Keyspaces = "locks", []string{"locks"}
	f.Groups = []Group{g, locks}
	return f
}

// containsInOrder reports whether text contains the parts of pattern between "…".
func containsInOrder(text, pattern string) (found bool) {
	for part := range strings.SplitSeq(pattern, "…") {
		if _, text, found = strings.Cut(text, part); !found {
			return false
		}
	}
	return true
}

func TestProblems(t *testing.T) {
	for servers, want := range map[string]string{
		"a":                          "",
		"a b:spare":                  "",
		"a b c d:spare":              "",
		"a@x b@y c@z":                "",
		"a b c:unreachable":          "voter: server c does not answer…the placement table and keyspace locks…'meshkv decommission c'",
		"a b c:wiped":                "voter: server c has lost its Raft state",
		"a b c:behind":               "voter: server c is not caught up",
		"a b:stopped c:unreachable":  "majority: …(locks)…no answer from b and c…Start what is down…'meshkv recover'",
		"a b:wiped c:wiped":          "majority: …the Raft state of b and c was lost…'meshkv recover'",
		"a:wiped b:wiped c:wiped":    "majority: …'meshkv recover --force'",
		"a b:spare c:spare":          "few_voters: only 1 of 3…'meshkv voters _system 3'…'meshkv voters locks 3'",
		"a@x b@x c@y":                "",
		"a@x b@x c@x d@y e@z":        `zone: the loss of zone "x"…start more servers…'meshkv voters _system 3'…'meshkv voters locks 3'`,
		"a@x b@x c@y d@z":            `zone: the loss of zone "x"…'meshkv voters locks 3'`,
		"a@x b@x c@y d@z:spare":      "zone: …'meshkv voters locks add d'",
		"a@x b@x c@x d@y:spare e@x ": "",
	} {
		f, got := scene(servers), ""
		for _, p := range f.Problems() {
			got += fmt.Sprintf("%s: %s; %s\n", p.Code, p.Cause, p.Fix)
		}
		if !containsInOrder(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", servers, got, want)
		}
	}
}

// When no spare server can even out the zones, the suggested action depends on how
// many voters the group can keep.
func TestZoneActionWithoutSpare(t *testing.T) {
	for _, c := range []struct {
		servers string
		wanted  int
		want    string
	}{
		{"a@x b@x c@y d@z", 5, "wait until the cluster removes a voter"},
		{"a@x b@x c@x d@y e@z", 5, "start more servers…'meshkv voters _system 3'"},
		{"a@x b@x c@x d@x e@y f@z", 7, "start more servers…'meshkv voters _system 3'"},
		{"a@x b@x c@x d@x e@y f@y g@z", 7, "start more servers…'meshkv voters _system 5'"},
	} {
		f := scene(c.servers)
		f.Groups = f.Groups[:1]
		f.Groups[0].Wanted = c.wanted
		if got := f.Problems(); len(got) != 1 || got[0].Code != problem.Zone || !containsInOrder(got[0].Fix, c.want) {
			t.Errorf("%s: got %q, want a zone problem with the action %q", c.servers, got, c.want)
		}
	}
}

// The problem of a voter that does not answer suggests a decommission only if the
// command would be accepted.
func TestSuggestedDecommissionIsAccepted(t *testing.T) {
	outage := scene("a b:unreachable c")
	outage.Groups[1] = scene("a b:unreachable d:unreachable").Groups[1]
	deposed := scene("a b:unreachable c:unreachable")
	deposed.Groups[0].Leader, deposed.Groups[1].Leader = "a", "a" // it has not stepped down yet
	for _, c := range []struct {
		name  string
		facts Facts
		want  string
	}{
		{"another group has no quorum", outage, "restore the quorum first"},
		{"the quorum was just lost", deposed, "restore the quorum first"},
		{"the spare is down", scene("a b:unreachable c d:down"), "'meshkv decommission d'"},
	} {
		problems := c.facts.Problems()
		action := problems[slices.IndexFunc(problems, func(p problem.Problem) bool { return p.Code == problem.Voter })].Fix
		if c.facts.CheckDeparture("b") == nil || strings.Contains(action, "decommission b") || !strings.Contains(action, c.want) {
			t.Errorf("%s: got %q, want %q instead of a decommission of b", c.name, action, c.want)
		}
	}
}

func TestUnknownIsNotHealthy(t *testing.T) {
	f := scene("a b c")
	f.Groups = f.Groups[1:] // without the system group, there may be any number of other groups
	if _, known := f.Tolerance(); known || f.SafeToStop() || f.SurvivesZoneLoss() || f.Problems()[0].Code != problem.HealthUnknown {
		t.Errorf("facts without the system group look healthy: %+v", f.Problems())
	}
}

func TestCheckDeparture(t *testing.T) {
	for _, c := range []struct {
		servers string // "a" departs
		want    error
		losses  string
	}{
		{"a b c d:spare", nil, ""},
		{"a b c", nil, ""},
		{"a b", nil, "the quorum of the placement table and keyspace locks"},
		{"a b:spare", nil, "the only copy of the placement table and keyspace locks"},
		{"a:spare b c:unreachable", nil, ""},
		{"b c a:unreachable", nil, ""},
		{"a b c d:down", ErrNeeded, ""},
		{"a b c:full", ErrNeeded, ""},
		{"a b c:full d:spare", nil, ""},
		{"a b c:full d:full-spare", ErrNeeded, ""},
		{"a b c:full d:full-spare e:spare", ErrNeeded, ""},
		{"a b c d:full-spare", nil, ""},
		{"b c a:full", nil, ""},
		{"b c:full a:unreachable", nil, ""},
		{"a", ErrNeeded, "the only copy"},
		{"a b:draining", ErrNeeded, "the quorum"},
		{"a b c:unreachable", ErrNeeded, "the quorum"},
		{"a b c:unreachable d:spare", nil, "the quorum"},
		{"a b:unreachable c:unreachable d:spare", ErrNoLeader, "the quorum"},
		{"a b:wiped c:wiped", ErrNoLeader, "the only copy"},
	} {
		f := scene(c.servers)
		if err := f.CheckDeparture("a"); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.servers, err, c.want)
		}
		if got := f.Losses("a"); !strings.HasPrefix(got, c.losses) || c.losses == "" && got != "" {
			t.Errorf("%s: losses are %q, want %q", c.servers, got, c.losses)
		}
	}
}

func TestFirstElectionIsNoProblem(t *testing.T) {
	for _, c := range []struct {
		name     string
		starting bool
		third    State
		want     int
	}{
		{"just started", true, Behind, 0},
		{"one replica is still opening", true, Stopped, 0},
		{"a voter is down", true, Unreachable, 1},
		{"the election takes too long", false, Behind, 1},
	} {
		g := Group{Name: SystemGroup, Wanted: 3, Starting: c.starting}
		for i, state := range []State{Behind, Behind, c.third} {
			g.Replicas = append(g.Replicas, Replica{Server: fmt.Sprint(i), Voter: true, State: state})
		}
		f := Facts{Groups: []Group{g}}
		if got := f.Problems(); len(got) != c.want {
			t.Errorf("%s: got %v, want %d problems", c.name, got, c.want)
		}
		if f.SafeToStop() || len(f.UnsafeReasons()) == 0 {
			t.Errorf("%s: want a reason why it is not safe to stop a server", c.name)
		}
	}
}

func TestToleranceCountsPaths(t *testing.T) {
	via := func(relays ...string) *Detour { return &Detour{Via: relays} }
	for _, c := range []struct {
		name    string
		detours []*Detour // of the voters 0, 1 and so on
		want    int
	}{
		{"one server behind NAT", []*Detour{nil, nil, via("0", "1")}, 1},
		{"two homes and one relay", []*Detour{nil, via("0"), via("0")}, 0},
		{"two servers in one home", []*Detour{nil, {Via: []string{"0"}, Direct: []string{"2"}}, via("0")}, 1},
		{"a second relay that does not vote", []*Detour{nil, via("0", "spare"), via("0", "spare")}, 1},
		{"a relay that does not vote", []*Detour{via("spare"), via("spare"), via("spare")}, 0},
		{"three homes and two relays", []*Detour{nil, nil, via("0", "1"), via("0", "1"), via("0", "1")}, 1},
		{"a voter is the gateway between the others", []*Detour{nil, nil, {Via: []string{"0"}, Partial: true}}, 0},
	} {
		g := Group{Name: SystemGroup, Leader: "0", Wanted: len(c.detours)}
		for i, d := range c.detours {
			name := fmt.Sprint(i)
			g.Replicas = append(g.Replicas, Replica{ID: name, Server: name, Zone: name, Voter: true, State: Healthy, Detour: d})
		}
		f := Facts{Groups: []Group{g}}
		explained := strings.Contains(strings.Join(f.UnsafeReasons(), " "), "is the only relay")
		if needed := f.CheckRelay("0") != nil || f.CheckRelay("spare") != nil; needed != (c.want == 0) {
			t.Errorf("%s: a relay may leave: %v", c.name, !needed)
		}
		if got := g.Tolerance(); got != c.want || explained != (c.want == 0) || len(f.Problems()) > 0 {
			t.Errorf("%s: the tolerance is %d, want %d; reasons %q, problems %v", c.name, got, c.want, f.UnsafeReasons(), f.Problems())
		}
	}
}
