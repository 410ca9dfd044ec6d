package operator

import (
	"math/rand/v2"
	"slices"
)

// The kinds of fault that leave nodes short of CPU time. Every driver of fault plans supports them.
const (
	Starved    = "starved"
	StarvedAll = "starved-all"
)

const (
	// fullMesh is the largest cluster in which all nodes have links to each other.
	fullMesh = 17
	maxNodes = 40
	// seedOnly is the kind of fault in which a node reaches only its seed.
	seedOnly = "seed-only"
	// earlyWorkloads is the number of workloads that take part in a plan's first draw. Changing
	// it changes the plan of every seed.
	earlyWorkloads = 22
)

// GenerateFaults returns the fault plan for a seed, given the names of the workloads and
// of the kinds of fault that the driver supports besides Starved and StarvedAll.
//
// Even seeds have clusters of more than 17 nodes. Each plan uses only a few kinds of fault
// and procedures, because that reaches deeper states than a mix of all of them (Groce et
// al., "Swarm Testing", 2012). Each plan ends with faults that last forever.
//
// Appending to a list of at least earlyWorkloads changes only the workloads of a plan, so a
// seed that is known to expose a bug keeps its cluster and its steps.
func GenerateFaults(seed uint64, workloads, kinds []string) Plan {
	rng := rand.New(rand.NewPCG(seed, 1))
	nodes := 3 + skewed(rng, fullMesh-2)
	if seed%2 == 0 {
		nodes = fullMesh + 1 + skewed(rng, maxNodes-fullMesh)
	}
	early := min(len(workloads), earlyWorkloads)
	p := Plan{
		Servers: min([]int{1, 3, 3, 3, 3, 5}[rng.IntN(6)], nodes), Secured: rng.IntN(2) == 0, Zones: 1 + rng.IntN(3),
		Workloads: sample(rng, workloads[:early], 2+rng.IntN(2)), Churn: rng.IntN(2) == 0,
	}
	p.Agents = nodes - p.Servers
	p.NAT = min(max(rng.IntN(6)-2, 0), p.Agents/2)
	p.Partial = min(max(rng.IntN(6)-2, 0), p.Agents/2)
	soakOdds := 3
	if nodes > 10 { // a soak costs CPU time in proportion to the square of the nodes
		soakOdds = 12
	}
	p.Soak = p.Churn && rng.IntN(soakOdds) == 0

	faults := sample(rng, kinds, 1+rng.IntN(3))
	tasks := sample(rng, slices.DeleteFunc(slices.Clone(procedures), func(spec procedureSpec) bool { return !p.allows(spec) }), rng.IntN(3))
	for range 3 + rng.IntN(3) {
		if len(tasks) > 0 && rng.IntN(3) == 0 {
			spec := tasks[rng.IntN(len(tasks))]
			options := append([]Option(nil), slices.DeleteFunc(drawOptions(rng, spec), func(o Option) bool { return o == Force })...) // nil if empty, as Parse returns it
			p.Steps = append(p.Steps, Step{Procedure: spec.name, Target: rng.IntN(MaxServers), Options: options})
		} else {
			p.Steps = append(p.Steps, drawFault(rng, faults[rng.IntN(len(faults))], rng.IntN(3) == 0, Overlap))
		}
	}
	var forever []Step
	for _, kind := range sample(rng, kinds, 1+rng.IntN(2)) {
		forever = append(forever, drawFault(rng, kind, true, Forever))
	}
	if nodes > fullMesh && slices.Contains(kinds, seedOnly) && rng.IntN(5) == 0 {
		// One badly connected agent accuses a healthy member too rarely for a short run.
		forever = nil
		for _, target := range rng.Perm(10)[:4] {
			forever = append(forever, Step{Procedure: Fault, Kind: seedOnly, Target: target, Options: []Option{Agent, Forever}})
		}
	}
	p.Steps = withStarvation(seed, p.Steps, forever)
	for i := early; i < len(workloads); i++ { // reservoir sampling keeps all workloads equally likely
		if j := rng.IntN(i + 1); j < len(p.Workloads) {
			p.Workloads[j] = workloads[i]
		}
	}
	return p
}

// withStarvation concatenates a plan's steps and its permanent faults, and adds a starvation
// to half of the plans. It has its own random numbers, so it changes no other part of a plan.
func withStarvation(seed uint64, steps, forever []Step) []Step {
	rng := rand.New(rand.NewPCG(seed, 2))
	switch rng.IntN(6) {
	case 0:
		steps = slices.Insert(steps, rng.IntN(len(steps)), drawFault(rng, Starved, true, Overlap))
	case 1:
		steps = slices.Insert(steps, rng.IntN(len(steps)), drawFault(rng, StarvedAll, rng.IntN(2) == 0, Overlap))
	case 2:
		forever = append(forever, drawFault(rng, Starved, true, Forever))
	}
	return append(steps, forever...)
}

// allows reports whether a fault plan may use a procedure.
func (p Plan) allows(spec procedureSpec) bool {
	switch spec.name {
	case Restore, Recover: // the workloads' checkers allow no loss of acknowledged writes
		return false
	case Upgrade, RotateCA: // restarting every node in turn would take most of the run's CPU time
		if p.Servers+p.Agents > fullMesh {
			return false
		}
	case WrongClock: // the clock would be off by many times the shortened timeouts
		return !p.Churn
	}
	return spec.weight > 0 && p.Servers >= spec.minServers && (p.Secured || !spec.securedOnly)
}

// drawFault returns a fault at an agent, at the leader or at any server. It has the given
// option if with is true.
func drawFault(rng *rand.Rand, kind string, with bool, o Option) Step {
	s := Step{Procedure: Fault, Kind: kind, Target: rng.IntN(10)}
	s.Options = [][]Option{nil, {Agent}, {Agent}, {Leader}}[rng.IntN(4)]
	if rng.IntN(3) == 0 {
		s.Options = append(s.Options, Restart)
	}
	if with {
		s.Options = append(s.Options, o)
	}
	return s
}

// skewed returns a number below n. It prefers small ones, because small clusters are cheap.
func skewed(rng *rand.Rand, n int) int {
	x := rng.Float64()
	return int(x * x * float64(n))
}

// sample returns n distinct items in random order.
func sample[T any](rng *rand.Rand, items []T, n int) (some []T) {
	for _, i := range rng.Perm(len(items))[:n] {
		some = append(some, items[i])
	}
	return some
}
