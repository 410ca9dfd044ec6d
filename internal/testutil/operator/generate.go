package operator

import "math/rand/v2"

// Generate returns the plan for a seed. A plan with fewer steps is a prefix of one
// with more. Any ten consecutive seeds cover every number of servers, both open and
// secured.
func Generate(seed uint64, steps int) Plan {
	rng := rand.New(rand.NewPCG(seed, 0))
	p := Plan{Servers: 1 + int(seed%MaxServers), Agents: rng.IntN(2), Secured: seed%2 == 0}
	servers := p.Servers // estimated number of servers, so that the driver skips few steps
	for range steps {
		spec := pickProcedure(rng, servers, p.Secured)
		s := Step{Procedure: spec.name, Target: rng.IntN(MaxServers), Options: drawOptions(rng, spec)}
		p.Steps = append(p.Steps, s)
		servers = serversAfter(s, servers)
	}
	return p
}

func pickProcedure(rng *rand.Rand, servers int, secured bool) procedureSpec {
	var weighted []procedureSpec
	for _, spec := range procedures {
		if servers < spec.minServers || spec.securedOnly && !secured || spec.name == Grow && servers == MaxServers {
			continue
		}
		for range spec.weight {
			weighted = append(weighted, spec)
		}
	}
	return weighted[rng.IntN(len(weighted))]
}

func drawOptions(rng *rand.Rand, spec procedureSpec) (options []Option) {
	for _, o := range spec.options {
		if rng.Float64() < probability(spec.name, o) {
			options = append(options, o)
		}
	}
	return options
}

// probability returns how often a step has an option that its procedure allows.
func probability(p Procedure, o Option) float64 {
	if p == Reboot && o == Unloadable {
		return 0.8
	}
	switch o {
	case Agent, Leader, Rejected, Drained, Unloadable:
		return 0.2
	case Leftover:
		return 0.8
	}
	return 0.5
}

// serversAfter returns the number of servers after a step that is not refused.
func serversAfter(s Step, servers int) int {
	switch {
	case s.Has(Agent):
		return servers
	case s.Procedure == Grow:
		return servers + 1
	case s.Procedure == Shrink, s.Procedure == Leave:
		return max(servers-1, 1)
	case s.Procedure == Recover && !s.Has(Wiped):
		return servers - 2
	}
	return servers
}
