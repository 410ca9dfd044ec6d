package doctor

import (
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/role"
)

// votersForTwoFailures is the size of a Raft group that survives the loss of two servers.
const votersForTwoFailures = 5

// describeSpares explains why a healthy cluster with enough servers for two failures tolerates
// fewer. It returns nil in any other case. Spare servers are a valid choice, so this is no finding.
func (e *Survey) describeSpares() []string {
	h := e.Cluster.Health
	servers := len(slices.DeleteFunc(e.responding(), func(n *Node) bool { return !slices.Contains(n.Roles, role.Server) }))
	if h == nil || len(h.Problems) > 0 || servers < votersForTwoFailures {
		return nil
	}
	var commands []string
	for _, g := range h.Groups {
		voters := slices.DeleteFunc(slices.Clone(g.Replicas), func(r client.ReplicaHealth) bool { return !r.Voter })
		if len(voters) >= votersForTwoFailures {
			continue
		}
		name := g.Name
		if len(g.Keyspaces) > 0 {
			name = g.Keyspaces[0] // the command applies to all keyspaces of the group
		}
		commands = append(commands, fmt.Sprintf("'meshkv voters %s %d'", name, votersForTwoFailures))
	}
	if len(commands) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d servers are running, but some are spares; to tolerate two failures, run %s", servers, health.List(commands))}
}
