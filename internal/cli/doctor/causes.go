package doctor

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// The codes of the problems that keep a node from working with the others, the most specific first.
var (
	diskFaults = []problem.Code{problem.DiskFull, problem.DiskSlow}
	nodeFaults = []problem.Code{problem.Clock, problem.Gone, problem.DiskFull, problem.DiskSlow, problem.Address, problem.Firewall}
)

// possibleCauses maps the code of a symptom to the codes of the problems that can cause it.
// ui/problems.js has a subset of these rules.
var possibleCauses = map[problem.Code][]problem.Code{
	problem.Gone:           {problem.Clock},
	problem.Voter:          nodeFaults,
	problem.Majority:       nodeFaults,
	problem.HealthUnknown:  nodeFaults,
	problem.Seed:           {problem.Clock, problem.Gone},
	problem.NetHost:        {problem.Clock, problem.Gone},
	problem.ReplicaBehind:  diskFaults,
	problem.RaftStalled:    diskFaults,
	problem.DiskSlow:       {problem.DiskFull},
	problem.DiskUnwritable: {problem.DiskFull},
}

// isolationSymptoms lists the codes that a node reports when its own clock has cut it off.
var isolationSymptoms = []problem.Code{problem.Majority, problem.HealthUnknown, problem.Seed}

// noCause is the result of causeOf for a problem that is not a symptom.
const noCause = -1

// causeOf returns the index of the problem in all that causes p, or noCause.
func (e *Survey) causeOf(p problem.Problem, all []problem.Problem) int {
	codes := possibleCauses[p.Code]
	if codes == nil {
		return noCause
	}
	cause := e.commonCause(e.suspects(p), codes, all)
	if cause == noCause && slices.Contains(isolationSymptoms, p.Code) {
		return e.commonCause(p.SeenBy, []problem.Code{problem.Clock}, all)
	}
	return cause
}

// commonCause returns noCause unless a problem with one of the codes disables each of the suspects.
// It then returns the index of the most specific such problem, or of the last of equally specific ones.
func (e *Survey) commonCause(suspects []string, codes []problem.Code, all []problem.Problem) int {
	cause, unexplained := noCause, slices.Clone(suspects)
	for _, code := range codes {
		for i, c := range all {
			if c.Code != code {
				continue
			}
			disables := func(node string) bool { return e.disables(c, node) }
			if slices.ContainsFunc(suspects, disables) && (cause == noCause || all[cause].Code == code) {
				cause = i
			}
			unexplained = slices.DeleteFunc(unexplained, disables)
		}
	}
	if len(unexplained) > 0 {
		return noCause
	}
	return cause
}

// suspects returns the nodes whose failure would explain p.
func (e *Survey) suspects(p problem.Problem) (names []string) {
	switch {
	case p.Code == problem.Seed:
		for i := range e.Nodes {
			if n := &e.Nodes[i]; n.Addr == p.Subject || n.Name == hostOf(p.Subject) {
				names = append(names, n.Name)
			}
		}
	case p.Code == problem.Majority && p.Subject != "": // a node's warning, whose Nodes are its witnesses
		names = strings.Fields(p.Subject)
	case p.Code == problem.HealthUnknown && len(p.Nodes) == 0:
		for i := range e.Nodes {
			if n := &e.Nodes[i]; slices.Contains(n.Roles, role.Server) {
				names = append(names, n.Name)
			}
		}
	default:
		names = p.Nodes
	}
	return names
}

// disables reports whether the problem c keeps a node from working with the others.
func (e *Survey) disables(c problem.Problem, node string) bool {
	if !slices.Contains(c.Nodes, node) || e.hasReplica(node, health.Wiped) { // no repair brings back lost Raft state
		return false
	}
	switch c.Code {
	case problem.Clock: // a small skew is harmless
		return e.refused[node]
	case problem.DiskFull: // the node still answers
		return !e.hasReplica(node, health.Unreachable)
	case problem.Address, problem.Firewall:
		return e.hasReplica(node, health.Unreachable)
	}
	return true
}

// hasReplica reports whether one of the server's Raft replicas is in the given state.
func (e *Survey) hasReplica(server string, state health.State) bool {
	return e.Cluster.Health != nil && slices.ContainsFunc(e.Cluster.Health.Groups, func(g client.GroupHealth) bool {
		return slices.ContainsFunc(g.Replicas, func(r client.ReplicaHealth) bool { return r.Server == server && r.State == string(state) })
	})
}

// inheritFixes gives each symptom of a clock or a disk the fix of its cause. The symptom's own
// fix assumes that the node is down, and may suggest removing it.
func (e *Survey) inheritFixes(all []problem.Problem) {
	for i, p := range all {
		if c := e.causeOf(p, all); c != noCause && (all[c].Code == problem.Clock || slices.Contains(diskFaults, all[c].Code)) {
			all[i].Fix = all[c].Fix
		}
	}
}

// A group is a problem together with the problems that it causes.
type group struct {
	problem.Problem
	symptoms []problem.Problem
}

// group arranges problems by cause for people, and shortens long lists as [Summarize] does.
func (e *Survey) group(all []problem.Problem) (groups []group) {
	causes := make([]int, len(all))
	var roots []problem.Problem
	for i, p := range all {
		if causes[i] = e.causeOf(p, all); causes[i] == noCause {
			roots = append(roots, p)
		}
	}
	last := make(map[problem.Code]int) // index in groups; it stands for the causes that Summarize has merged
	for i, p := range Summarize(roots) {
		groups, last[p.Code] = append(groups, group{Problem: p}), i
	}
	for i, p := range all {
		if causes[i] == noCause {
			continue
		}
		cause := all[causes[i]]
		at := slices.IndexFunc(groups, func(g group) bool { return g.Code == cause.Code && g.Cause == cause.Cause })
		if at < 0 {
			at = last[cause.Code]
		}
		groups[at].symptoms = append(groups[at].symptoms, p)
	}
	for i := range groups {
		groups[i].symptoms = Summarize(groups[i].symptoms)
	}
	return groups
}
