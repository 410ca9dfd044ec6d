package health

import (
	"fmt"

	"github.com/meshkv/meshkv/internal/model/problem"
)

// addDecommissionProblem reports a group that lacks voters only because running servers are
// decommissioned. That happens when a cluster is scaled down, and up again on the old disks. A
// restart does not undo a decommission, because the server may still be about to be removed.
func (f *Facts) addDecommissionProblem(set *problemSet, g *Group) {
	var idle, commands []string
	for _, s := range f.Servers {
		if s.Up && s.Draining && !g.Holds(s.Name) {
			idle, commands = append(idle, s.Name), append(commands, fmt.Sprintf("'meshkv decommission %s --undo'", s.Name))
		}
	}
	available := len(g.Voters()) + len(f.spares(g))
	tolerance := func(servers int) int { return (min(g.Wanted, servers) - 1) / 2 }
	if tolerance(available+len(idle)) <= tolerance(available) {
		return
	}
	set.add(g, problem.Problem{
		Code: problem.FewVoters, Nodes: idle,
		Cause: fmt.Sprintf("only %d of %d voters hold %s, because running servers are decommissioned: %s", len(g.Voters()), g.Wanted, groupsPlaceholder, List(idle)),
		Fix:   "to let them vote again, run " + List(commands) + "; if you are removing them, stop them",
	})
}
