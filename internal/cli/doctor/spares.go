package doctor

import (
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/role"
)

// maxVoters is the size of the largest Raft group.
const maxVoters = 5

// describeSpares explains why a healthy cluster tolerates fewer failures than its servers
// allow. It returns nil in any other case. Spare servers are a valid choice, so this is no finding.
func (e *Survey) describeSpares() []string {
	h := e.Cluster.Health
	servers := len(slices.DeleteFunc(e.responding(), func(n *Node) bool { return !slices.Contains(n.Roles, role.Server) }))
	possible := min(servers-1+servers%2, maxVoters) // an odd number
	if h == nil || len(h.Problems) > 0 {
		return nil
	}
	var commands []string
	for _, g := range h.Groups {
		if countVoters(g) >= possible {
			continue
		}
		name := g.Name
		if len(g.Keyspaces) > 0 {
			name = g.Keyspaces[0] // the command applies to all keyspaces of the group
		}
		commands = append(commands, fmt.Sprintf("'meshkv voters %s %d'", name, possible))
	}
	if len(commands) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d servers are running, but some are spares; to tolerate %s, run %s", servers, display.Plural(possible/2, "failure"), health.List(commands))}
}
