package operator

import (
	"slices"

	"github.com/meshkv/meshkv/internal/testutil/minimize"
)

// Minimize returns a smaller plan that still fails: with fewer steps, then with fewer
// workloads, nodes and options. p must fail. It calls fails at most budget times.
func Minimize(p Plan, budget int, fails func(Plan) bool) Plan {
	// try keeps the edit if the plan still fails.
	try := func(edit func(*Plan)) bool {
		candidate := p
		candidate.Steps = slices.Clone(p.Steps)
		edit(&candidate)
		if budget <= 0 || candidate.String() == p.String() {
			return false
		}
		budget--
		if !fails(candidate) {
			return false
		}
		p = candidate
		return true
	}
	for before := ""; before != p.String(); {
		before = p.String()
		// A step often fails because of the cluster's size, and not because of the
		// steps that led to that size.
		for servers := 1; servers <= MaxServers && len(p.Steps) > 2; servers++ {
			try(func(c *Plan) { c.Servers, c.Steps = servers, c.Steps[len(c.Steps)-1:] })
		}
		minimize.List(p.Steps, func(steps []Step) bool {
			return try(func(c *Plan) { c.Steps = steps })
		})
		try(func(c *Plan) { c.Soak = false })
		try(func(c *Plan) { c.Churn = false })
		minimize.List(p.Workloads, func(names []string) bool {
			return try(func(c *Plan) { c.Workloads = names })
		})
		try(func(c *Plan) { c.Secured = false })
		try(func(c *Plan) { c.Zones = 0 })
		try(func(c *Plan) { c.NAT = 0 })
		try(func(c *Plan) { c.Partial = 0 })
		if !try(func(c *Plan) { c.Agents = 0 }) && p.Agents > 1 {
			try(func(c *Plan) { c.Agents /= 2 })
		}
		try(func(c *Plan) { c.Servers = max(c.Servers-1, 1) })
		for i := range p.Steps {
			try(func(c *Plan) { c.Steps[i].Target = 0 })
			minimize.List(p.Steps[i].Options, func(options []Option) bool {
				return try(func(c *Plan) { c.Steps[i].Options = options })
			})
		}
	}
	return p
}
