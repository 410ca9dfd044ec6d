package operator

import (
	"cmp"
	"math/rand/v2"
	"slices"
)

// A Search derives fault plans for small clusters that use the whole product. Its fields describe the driver.
type Search struct {
	Workloads []string
	Faults    []string // kinds of fault
	// Subjects returns the workloads that a procedure can act on, or nil if it needs none.
	Subjects func(Procedure) []string
	// Excludes reports whether a workload cannot be judged in a plan with the step.
	Excludes func(Pair) bool
	// Exclusive lists workloads of which a plan may have only one.
	Exclusive []string
	// Focus, if set, is a workload that every plan has. One of the Probes then follows each step.
	Focus  string
	Probes []Procedure
}

// steps returns one step for each Step.Name.
func (s Search) steps() (all []Step) {
	for _, name := range Procedures() {
		if name != Fault {
			all = append(all, Step{Procedure: name})
		}
	}
	for _, kind := range s.Faults {
		all = append(all, Step{Procedure: Fault, Kind: kind})
	}
	return all
}

// Pairs returns the pairs that can occur.
func (s Search) Pairs() (pairs []Pair) {
	for _, step := range s.steps() {
		for _, w := range s.Workloads {
			pairs = append(pairs, Pair{w, step.Name()})
		}
	}
	return slices.DeleteFunc(pairs, s.Excludes)
}

// actsOn reports whether a pair's workload is a subject of its step.
func (s Search) actsOn(p Pair) bool {
	return slices.Contains(s.Subjects(Procedure(p.Step)), p.Workload)
}

// Generate returns a plan that prefers the pairs that have run least often. The same seed and
// coverage give the same plan.
//
// A plan is built around one rare pair, whose step comes last. Every other seed is focused: all of
// its procedures act on that pair's workload. Such pairs are few, but have the most variants.
func (s Search) Generate(seed uint64, covered Coverage) Plan {
	d := &draw{Search: s, rng: rand.New(rand.NewPCG(seed, 3)), covered: covered, focused: seed%2 == 0}
	d.plan = Plan{Servers: []int{1, 3, 3}[d.rng.IntN(3)], Agents: 1 + d.rng.IntN(2), Secured: d.rng.IntN(3) == 0}
	goal := best(d.rng, where(s.Pairs(), func(p Pair) bool {
		return (s.Focus == "" || p.Workload == s.Focus) && (!d.focused || s.actsOn(p))
	}), d.novelty)
	d.chooseWorkloads(goal)
	for _, step := range d.chooseSteps(goal) {
		switch {
		case d.gain(step) == 0: // an earlier step has added a workload that excludes it
		case step.Procedure == Fault:
			d.addFault(step.Kind)
		default:
			d.addProcedure(step.Procedure)
		}
		if s.Focus != "" {
			d.addProcedure(s.Probes[d.rng.IntN(len(s.Probes))])
		}
	}
	return d.plan
}

// A draw is the state of one call of Generate.
type draw struct {
	Search
	rng     *rand.Rand
	covered Coverage
	focused bool
	plan    Plan
}

// novelty is 1 for a pair that has not run, and much less for the others.
func (d *draw) novelty(p Pair) float64 {
	if d.covered[p] == 0 {
		return 1
	}
	return 1 / float64(20+d.covered[p])
}

// gain returns the total novelty of a step's pairs with the plan's workloads, or 0 if one is excluded.
func (d *draw) gain(step Step) (sum float64) {
	for _, w := range d.plan.Workloads {
		if d.Excludes(Pair{w, step.Name()}) {
			return 0
		}
		sum += d.novelty(Pair{w, step.Name()})
	}
	return sum
}

// admits reports whether the plan has the workload, or may get it.
func (d *draw) admits(workload string) bool {
	return slices.Contains(d.plan.Workloads, workload) || !slices.Contains(d.Exclusive, workload) || count(d.Exclusive, d.plan.Workloads) == 0
}

// chooseWorkloads gives the plan the goal's workload, and two to six that have rarely met the goal's step.
func (d *draw) chooseWorkloads(goal Pair) {
	d.plan.Workloads = []string{goal.Workload}
	for range 2 + d.rng.IntN(5) {
		others := where(d.Workloads, func(w string) bool {
			return !slices.Contains(d.plan.Workloads, w) && d.admits(w) && !d.Excludes(Pair{w, goal.Step})
		})
		if len(others) > 0 {
			next := best(d.rng, others, func(w string) float64 { return d.novelty(Pair{w, goal.Step}) })
			d.plan.Workloads = append(d.plan.Workloads, next)
		}
	}
}

// chooseSteps returns four to six different steps without details, which end with the goal's step.
func (d *draw) chooseSteps(goal Pair) []Step {
	chosen := where(d.steps(), func(step Step) bool { return step.Name() == goal.Step })
	for range 3 + d.rng.IntN(3) {
		// Most procedures follow a fault, which can then overlap them.
		wantFault := chosen[0].Procedure != Fault && d.rng.IntN(4) > 0
		candidates := where(d.steps(), func(step Step) bool {
			switch {
			case slices.ContainsFunc(chosen, func(other Step) bool { return other.Name() == step.Name() }):
				return false
			case step.Procedure == Fault:
				return wantFault
			}
			return !wantFault && (!d.focused || d.actsOn(Pair{goal.Workload, step.Name()}))
		})
		if len(candidates) > 0 {
			chosen = slices.Insert(chosen, 0, best(d.rng, candidates, d.gain))
		}
	}
	return chosen
}

func (d *draw) addFault(kind string) {
	step := drawFault(d.rng, kind, d.rng.IntN(3) > 0, Overlap)
	if d.rng.IntN(2) == 0 {
		step.Options = append(step.Options, Long)
	}
	d.plan.Steps = append(d.plan.Steps, step)
}

// addProcedure appends a step, and gives the plan the cluster and the workload that the step needs.
func (d *draw) addProcedure(name Procedure) {
	p, spec := &d.plan, specOf(name)
	p.Servers, p.Secured = max(p.Servers, spec.minServers), p.Secured || spec.securedOnly
	step, subject := d.drawStep(name), d.addSubject(name)
	if spec.hasKind {
		step.Kind = subject
	}
	p.Steps = append(p.Steps, step)

	// Half of the repairs get their backup and their mistake earlier, so that other steps intervene.
	if name != Mistake && slices.Contains(spec.options, Overwrite) && d.rng.IntN(2) == 0 {
		mistake, at := d.drawStep(Mistake), max(len(p.Steps)-2, 0)
		mistake.Kind = subject
		p.Steps = slices.Insert(p.Steps, at, mistake)
		p.Steps = slices.Insert(p.Steps, d.rng.IntN(at+1), Step{Procedure: Backup})
	}
}

// drawStep returns a step with a random target and options. It omits Force, which discards the cluster.
func (d *draw) drawStep(name Procedure) Step {
	options := where(drawOptions(d.rng, specOf(name)), func(o Option) bool { return o != Force })
	return Step{Procedure: name, Target: d.rng.IntN(MaxServers), Options: options}
}

// addSubject returns the workload that a procedure acts on, if it needs one. It prefers the
// plan's first workloads, and adds one to the plan if none is suitable.
func (d *draw) addSubject(name Procedure) string {
	subjects := d.Subjects(name)
	if subjects == nil {
		return ""
	}
	subject := best(d.rng, where(subjects, d.admits), func(w string) float64 {
		if i := slices.Index(d.plan.Workloads, w); i >= 0 {
			return d.novelty(Pair{w, string(name)}) / float64(1+i)
		}
		return 0
	})
	if !slices.Contains(d.plan.Workloads, subject) {
		d.plan.Workloads = append(d.plan.Workloads, subject)
	}
	return subject
}

// best returns an item with a high score. It varies the scores randomly by a factor of two, so that
// a pair that is often skipped does not occupy every plan.
func best[T any](rng *rand.Rand, items []T, score func(T) float64) T {
	scores := make([]float64, len(items))
	for i, item := range items {
		scores[i] = score(item) * (1 + rng.Float64())
	}
	return items[slices.MaxFunc(rng.Perm(len(items)), func(a, b int) int { return cmp.Compare(scores[a], scores[b]) })]
}

// where returns the items for which keep is true, or nil if there are none.
func where[T any](items []T, keep func(T) bool) (kept []T) {
	for _, item := range items {
		if keep(item) {
			kept = append(kept, item)
		}
	}
	return kept
}
