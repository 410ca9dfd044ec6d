package doctor

import (
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// uncheckedWithoutAdmin lists what a node hides from callers without admin permission.
const uncheckedWithoutAdmin = "the warnings of the nodes, addresses, clocks, free disk space, open files, memory, certificates, names and the voters of strong keyspaces"

// checkVoters reports the problems of the Raft groups, as seen by the node that doctor
// connected to first.
func (e *Survey) checkVoters() (all []problem.Problem) {
	if e.Cluster.Health == nil {
		return nil
	}
	for _, p := range e.Cluster.Health.Problems {
		all = append(all, newProblem(problem.Code(p.Kind), p.Servers, p.Problem, p.Action))
		if problem.Code(p.Kind) != problem.Majority {
			continue
		}
		// Each node also warns about the lost quorum, in less detail. Mark those
		// warnings as explained, so that they are not reported a second time.
		for _, n := range e.responding() {
			for _, w := range n.warnings {
				if w.Code == problem.Majority {
					e.explain(n, w.Code, w.Subject)
				}
			}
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
		return fmt.Sprintf("%d servers: a quorum is lost", n)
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
