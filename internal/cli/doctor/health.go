package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// uncheckedWithoutAdmin lists what a node hides from callers without admin permission.
const uncheckedWithoutAdmin = "the warnings of the nodes, addresses, clocks, free disk space, open files, memory, certificates, names and the voters of strong keyspaces"

// checkVoters reports the problems of the Raft groups, as seen by the node that doctor
// connected to first, or by the server that this node asked.
func (e *Survey) checkVoters() (all []problem.Problem) {
	if e.Cluster.Health == nil {
		return nil
	}
	observer := cmp.Or(e.Cluster.Health.SeenBy, e.firstNode)
	for _, p := range e.Cluster.Health.Problems {
		found := seenBy(newProblem(problem.Code(p.Kind), p.Servers, p.Problem, p.Action), observer)
		if running := e.runningAmong(p.Servers); len(running) == len(p.Servers) && len(running) > 0 {
			found.Fix = repairNetwork(observer, running)
		}
		all = append(all, found)
		if problem.Code(p.Kind) != problem.Majority {
			continue
		}
		// Each node also warns about the lost quorum, in less detail. Mark those
		// warnings as explained, so that they are not reported a second time.
		for _, n := range e.responding() {
			for _, w := range n.warnings {
				if w.Code == problem.Majority {
					e.explain(n, w.Code, w.Subject)
					if n.Name == observer {
						all[len(all)-1].AgeSeconds = w.AgeSeconds
					}
				}
			}
		}
	}
	return all
}

// runningAmong returns those of the servers that have responded to doctor, although the Raft
// groups report them as unreachable.
func (e *Survey) runningAmong(servers []string) (running []string) {
	for _, n := range e.responding() {
		if slices.Contains(servers, n.Name) && e.hasReplica(n.Name, health.Unreachable) {
			running = append(running, n.Name)
		}
	}
	return running
}

// repairNetwork replaces the advice to remove or recover servers that are known to be running.
func repairNetwork(from string, running []string) string {
	return fmt.Sprintf("doctor has reached %s, so do not remove or recover anything: repair the network between there and %s", formatNames(running), from)
}

// quorumElsewhere returns the server that has reported a quorum in every Raft group, or "".
func (e *Survey) quorumElsewhere() string {
	if h := e.Cluster.Health; h != nil && h.FailureTolerance != nil && !slices.ContainsFunc(h.Groups, func(g client.GroupHealth) bool { return g.Leader == "" }) {
		return h.SeenBy
	}
	return ""
}

// startupPeriod is how long a node may take to become ready before doctor reports it.
const startupPeriod = 30 * time.Second

// checkReadiness reports the nodes that are not ready, unless another problem names them.
func (e *Survey) checkReadiness(others []problem.Problem) (all []problem.Problem) {
	for _, n := range e.responding() {
		st := &n.NodeStatus
		named := func(p problem.Problem) bool { return slices.Contains(p.Nodes, n.Name) }
		if len(st.NotReady) > 0 && st.Uptime >= startupPeriod && !slices.ContainsFunc(others, named) {
			all = append(all, problem.ReportedBy(n.Name, newProblem(problem.NotReady, nil, "this node is not ready: "+st.NotReady[0],
				"wait if it is catching up, and otherwise repair the network between this node and the other members")))
		}
	}
	return all
}

// checkCoverage reports what doctor could not examine, so that a lack of findings is
// not mistaken for health.
func (e *Survey) checkCoverage() []problem.Problem {
	hasServers := slices.ContainsFunc(e.Nodes, func(n Node) bool { return slices.Contains(n.Roles, "server") })
	switch {
	case IsRedacted(e.Cluster):
		return []problem.Problem{newProblem(
			problem.Unchecked, nil, "without admin permission, doctor could not check "+uncheckedWithoutAdmin,
			"run doctor as root on a server, or with an access token that has admin permission on * (all keyspaces)",
		)}
	case e.Cluster.Health == nil && hasServers:
		return []problem.Problem{newProblem(
			problem.Unchecked, []string{e.firstNode}, fmt.Sprintf("%s runs an older version, so doctor could not check the voters of strong keyspaces", e.firstNode),
			"upgrade that node, or pass the address of an upgraded server to --addr",
		)}
	}
	return nil
}

// checkTimeout reports the nodes that doctor had no time to query.
func (e *Survey) checkTimeout() []problem.Problem {
	var names []string
	for i := range e.Nodes {
		if n := &e.Nodes[i]; errors.Is(n.Err, errOutOfTime) && !n.gone {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []problem.Problem{newProblem(
		problem.Unchecked, names, fmt.Sprintf("doctor could not check %d of %d nodes in time: %s", len(names), len(e.Nodes), formatNames(names)),
		"run doctor with a longer --timeout",
	)}
}

// Checked returns the areas, such as "clocks" and "disks", that doctor was able to
// check.
func (e *Survey) Checked() []string {
	if IsRedacted(e.Cluster) {
		return []string{"who reaches whom", "versions"}
	}
	return subjects
}

// DescribeTolerance summarizes how many server failures the cluster can survive. It
// returns "" if the cluster has no servers, or the node is too old to report this.
func DescribeTolerance(st client.Status) string {
	if st.FailureTolerance == nil {
		if st.Health == nil || st.SafeToStop {
			return ""
		}
		return "unknown; not safe to stop a server"
	}
	var text string
	switch n := *st.FailureTolerance; {
	case n < 0:
		observer := st.Name
		if st.Health != nil {
			observer = cmp.Or(st.Health.SeenBy, observer)
		}
		return fmt.Sprintf("%d servers: %s reaches no quorum", n, cmp.Or(observer, "the node"))
	case st.Health != nil && st.Health.SurvivesZoneLoss:
		text = display.Plural(n, "server") + " or one zone"
	default:
		text = display.Plural(n, "server")
	}
	if st.SafeToStop {
		return text + "; safe to stop a server"
	}
	return text + "; not safe to stop a server"
}

// IsRedacted reports whether the node omitted warnings and diagnostics from its status
// because the caller is not an administrator. A missing Diagnosis field can also mean that
// the node runs version 0.1.0, which never sends it. That version is recognized by its
// missing Speaks field.
func IsRedacted(st client.Status) bool { return st.Diagnosis == nil && st.Speaks != "" }
