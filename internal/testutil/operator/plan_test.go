package operator

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func parse(t *testing.T, text string) Plan {
	t.Helper()
	p, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPlansRoundTrip(t *testing.T) {
	for seed := range uint64(100) {
		for _, p := range []Plan{Generate(seed, 30), GenerateFaults(seed, testWorkloads, testKinds)} {
			if got := parse(t, p.String()); !reflect.DeepEqual(got, p) {
				t.Fatalf("seed %d: Parse(%q) = %v", seed, p, got)
			}
		}
	}
}

func TestParseErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":                                     "want",
		"grow":                                 "want",
		"closed servers=1 agents=0":            "want",
		"open servers=0 agents=0":              "1 to 5 servers",
		"open servers=6 agents=0":              "1 to 5 servers",
		"open servers=1 agents=-1":             "want",
		"open servers=1 agents=0 explode":      "unknown procedure",
		"open servers=1 agents=0 grow:-1":      "invalid target",
		"open servers=1 agents=0 grow:1+wiped": "unknown option",
		"open servers=1 agents=0 fault":        "needs a kind",
		"open servers=1 agents=0 grow/cut":     "needs a kind",
		"open servers=1 agents=0 nat=x":        "unknown procedure",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, want an error with %q", text, err, want)
		}
	}
}

func TestShortPlanIsAPrefix(t *testing.T) {
	short, long := Generate(7, 5).String(), Generate(7, 30).String()
	if !strings.HasPrefix(long, short+" ") {
		t.Errorf("%q is not a prefix of %q", short, long)
	}
}

func TestGenerateCoversEverything(t *testing.T) {
	type shape struct {
		servers int
		secured bool
	}
	shapes, options := make(map[shape]bool), make(map[Procedure][]Option)
	for seed := range uint64(50) {
		p := Generate(seed, 30)
		shapes[shape{p.Servers, p.Secured}] = true
		for _, s := range append(p.Steps, GenerateFaults(seed, testWorkloads, testKinds).Steps...) {
			options[s.Procedure] = append(options[s.Procedure], s.Options...)
		}
	}
	for seed := range uint64(500) {
		for _, s := range testSearch.Generate(seed, nil).Steps {
			options[s.Procedure] = append(options[s.Procedure], s.Options...)
		}
	}
	if len(shapes) != 2*MaxServers {
		t.Errorf("got the shapes %v, want %d", shapes, 2*MaxServers)
	}
	for _, spec := range procedures {
		for _, o := range spec.options {
			if !slices.Contains(options[spec.name], o) {
				t.Errorf("no plan has %s+%s", spec.name, o)
			}
		}
	}
}

func TestMinimize(t *testing.T) {
	// The simulated bug needs a leftover flag on a wiped disk after the cluster grew.
	fails := func(p Plan) bool {
		grew := slices.IndexFunc(p.Steps, func(s Step) bool { return s.Procedure == Grow })
		return grew >= 0 && slices.ContainsFunc(p.Steps[grew:], func(s Step) bool { return s.Procedure == Wipe && s.Has(Leftover) })
	}
	const long = "secured servers=3 agents=1 upgrade+kill grow:2+hurry backup wipe:1 restore wipe:3+kill+leftover+hurry"
	p := parse(t, long)
	if got, want := Minimize(p, 1000, fails).String(), "open servers=1 agents=0 grow wipe+leftover"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if p.String() != long {
		t.Errorf("Minimize changed its argument to %q", p)
	}
	for budget := range 20 {
		calls := 0
		got := Minimize(p, budget, func(p Plan) bool { calls++; return fails(p) })
		if calls > budget || !fails(got) {
			t.Errorf("budget %d: %d calls, and the result %q fails: %t", budget, calls, got, fails(got))
		}
	}
}

var testWorkloads, testKinds = []string{"set", "cas", "ttl", "bank"}, []string{"cut", "ring", "kill", "split", "bridge"}

func TestFaultPlanShapes(t *testing.T) {
	least, most, large := maxNodes, 0, 0
	for seed := range uint64(500) {
		p := GenerateFaults(seed, testWorkloads, testKinds)
		nodes := p.Servers + p.Agents
		if least, most = min(least, nodes), max(most, nodes); nodes > fullMesh {
			large++
		}
		if p.NAT+p.Partial > p.Agents || len(p.Workloads) < 2 || !p.Steps[len(p.Steps)-1].Has(Forever) {
			t.Errorf("seed %d: %v", seed, p)
		}
	}
	if least != 3 || most != maxNodes || large != 250 {
		t.Errorf("got %d to %d nodes and %d large plans, want 3 to %d and 250", least, most, large, maxNodes)
	}
}

func TestHalfOfThePlansStarveNodes(t *testing.T) {
	uses := make(map[string]int)
	for seed := range uint64(600) {
		for _, s := range GenerateFaults(seed, testWorkloads, testKinds).Steps {
			if s.Kind == Starved || s.Kind == StarvedAll {
				uses[fmt.Sprint(s.Kind, " forever=", s.Has(Forever))]++
			}
		}
	}
	for _, variant := range []string{"starved forever=false", "starved forever=true", "starved-all forever=false"} {
		if uses[variant] < 70 || uses[variant] > 130 {
			t.Errorf("%d of 600 plans have %s, want about 100", uses[variant], variant)
		}
	}
}

func TestNewWorkloadsKeepClusterAndSteps(t *testing.T) {
	var names []string
	for i := range earlyWorkloads + 2 {
		names = append(names, fmt.Sprint("w", i))
	}
	const seeds = 2400 // at 2.5 of 24 workloads per plan, each is expected in 250
	uses := make(map[string]int)
	for seed := range uint64(seeds) {
		before, after := GenerateFaults(seed, names[:earlyWorkloads], testKinds), GenerateFaults(seed, names, testKinds)
		for _, name := range after.Workloads {
			uses[name]++
		}
		if before.Workloads = after.Workloads; !reflect.DeepEqual(before, after) {
			t.Fatalf("seed %d: got %v, want %v", seed, after, before)
		}
	}
	for _, name := range names {
		if uses[name] < 200 || uses[name] > 300 {
			t.Errorf("%d of %d plans use %s, want about 250", uses[name], seeds, name)
		}
	}
}

func TestMinimizeFaultPlan(t *testing.T) {
	fails := func(p Plan) bool {
		return p.Agents > 4 && p.NAT > 0 && slices.Contains(p.Workloads, "set") && slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Kind == "cut" })
	}
	p := parse(t, "secured servers=3 agents=20 zones=2 nat=1 partial=1 workloads=cas,set,ttl churn soak grow fault/cut:7+overlap fault/kill+forever")
	if got, want := Minimize(p, 1000, fails).String(), "open servers=1 agents=5 nat=1 workloads=set fault/cut"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
