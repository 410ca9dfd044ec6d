package health

import (
	"fmt"
	"slices"
)

// PendingHandover explains why a new server does not make up for the server that it replaces
// yet. It returns "" once the server is registered, and no replica is moving or about to move.
// That includes the replica of a voter that is down, if the server could take its place: the
// group would lose its quorum if a rollout stopped another voter.
func (f *Facts) PendingHandover(server string) string {
	if !f.Server(server).Registered {
		return "it has not registered in the placement table, which needs a quorum"
	}
	var moving []*Group
	for i := range f.Groups {
		g := &f.Groups[i]
		if !slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.State.Answers() }) {
			continue // nothing is left to lose
		}
		drains := slices.ContainsFunc(g.Replicas, func(r Replica) bool { return f.Server(r.Server).Draining })
		possible := min(g.Wanted, len(g.Voters())+len(f.spares(g)))
		grows := possible-(1-possible%2) > len(g.Voters()) // a group grows only to an odd size
		if g.Change != "" || drains || grows {
			moving = append(moving, g)
			continue
		}
		down := slices.IndexFunc(g.Replicas, func(r Replica) bool { return r.Voter && !f.Server(r.Server).Up })
		couldReplace := !g.Holds(server) && !f.Server(server).Draining && !g.QuorumLost()
		if down >= 0 && couldReplace {
			return fmt.Sprintf("voter %[1]s is down and has not been replaced; start it, or run 'meshkv force-leave %[1]s' (replicas with a disk that get new names need --leave-on-terminate)", g.Replicas[down].Server)
		}
	}
	if len(moving) > 0 {
		return fmt.Sprintf("replicas of %s are still moving", Describe(moving))
	}
	return ""
}
