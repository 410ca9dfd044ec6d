package operator

import (
	"testing"
	"time"
)

func TestPodPlansSurviveParsing(t *testing.T) {
	seen := make(map[Procedure]bool)
	for seed := range uint64(200) {
		plan := GeneratePods(seed)
		parsed, err := Parse(plan.String())
		if err != nil || parsed.String() != plan.String() {
			t.Fatalf("%v: parsed as %v, %v", plan, parsed, err)
		}
		for _, step := range plan.Steps {
			seen[step.Procedure] = true
			if step.Procedure == Omit && seed%4 != 0 {
				t.Errorf("seed %d omits a running pod", seed)
			}
		}
	}
	if len(seen) != len(podEvents) {
		t.Errorf("the plans have only the events %v", seen)
	}
}

func TestPodOracle(t *testing.T) {
	second := func(n int64) time.Time { return time.Unix(n, 0) }
	// In each history, process a leads with token 5 and writes at second 10. Then b leads.
	for name, c := range map[string]struct {
		split, overlap, lost bool
		token                uint64 // of b
		aRuns                bool
		told                 map[string]int64
		want                 Rule
	}{
		"failover":                        {token: 6},
		"two leases":                      {token: 6, overlap: true, want: TwoHolders},
		"the same token":                  {token: 5, want: WentBack},
		"two leases during a split":       {token: 6, overlap: true, split: true},
		"a low token after a split":       {token: 4, split: true, aRuns: true, want: WentBack},
		"a low token after a side's end":  {token: 4, split: true},
		"a silent loss":                   {token: 6, lost: true, want: LostWrite},
		"a report before the write":       {token: 6, lost: true, told: map[string]int64{"b": 9}, want: LostWrite},
		"a reported loss":                 {token: 6, lost: true, told: map[string]int64{"b": 11}},
		"a report that misses the writer": {token: 6, lost: true, aRuns: true, told: map[string]int64{"b": 11}, want: LostWrite},
		"a report to the writer":          {token: 6, lost: true, aRuns: true, told: map[string]int64{"a": 11}},
		"a silent loss after a split":     {token: 6, lost: true, split: true, aRuns: true, want: LostWrite},
		"a loss with a side's end":        {token: 6, lost: true, split: true},
	} {
		t.Run(name, func(t *testing.T) {
			var o PodOracle
			if c.split {
				o.PermitSplit()
			}
			aLeads := true
			o.Elected(Term{"a", 5, func() bool { return aLeads }})
			o.Wrote(FencedWrite{"a", "old", second(10)})
			aLeads = c.overlap
			o.Elected(Term{"b", c.token, func() bool { return true }})
			o.Wrote(FencedWrite{"b", "new", second(20)})
			aLeads = false
			for process, at := range c.told {
				o.Told(process, second(at))
			}
			running := []string{"b"}
			if c.aRuns {
				running = append(running, "a")
			}
			v := o.Violation()
			if v == nil {
				v = o.CheckLeader(running, second(20))
			}
			if v == nil {
				v = o.CheckStored(running, second(30), map[string]bool{"old": !c.lost, "new": true})
			}
			var got Rule
			if v != nil {
				got = v.Rule
			}
			if got != c.want {
				t.Errorf("got %v, want %q", v, c.want)
			}
		})
	}
}
