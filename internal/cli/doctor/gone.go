package doctor

import (
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// maxGoneFindings is the largest number of failed members that are reported
// individually. Beyond it, a single finding lists them all.
const maxGoneFindings = 3

// checkOtherSide precedes any advice that would do harm if the unreachable members are running.
const checkOtherSide = "first check from the other side, because the cluster may be running there: run 'meshkv doctor' on one of the unreachable hosts"

func isDown(s client.MemberStatus) bool { return s == client.MemberSuspect || s == client.MemberFailed }

// isGone reports whether n is unreachable, and every responding node that lists it considers it
// suspect or failed. A node that joined after the failure does not list it.
func (e *Survey) isGone(n *Node) bool {
	return n.Err != nil && isDown(n.Status) && !slices.ContainsFunc(e.responding(), func(o *Node) bool {
		m, listed := o.members[n.Name]
		return listed && !isDown(m.Status)
	})
}

// silent returns the names of the members that are gone without having announced a stop.
func (e *Survey) silent() (names []string) {
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.gone && !n.Stopped {
			names = append(names, n.Name)
		}
	}
	return names
}

// inMinority reports whether the silent members could be the larger side of a partition.
func (e *Survey) inMinority() bool {
	silent := len(e.silent())
	return silent > 0 && silent >= len(e.responding())
}

// checkMinority reports that doctor's own side may be the one that is cut off.
func (e *Survey) checkMinority() []problem.Problem {
	if !e.inMinority() {
		return nil
	}
	cause := fmt.Sprintf("%s reaches %d of %s, so it may be the one that is cut off", e.firstNode, len(e.responding())-1, display.Plural(len(e.Nodes)-1, "other member"))
	return []problem.Problem{newProblem(problem.Minority, []string{e.firstNode}, cause, "check from another host: run 'meshkv doctor' on "+e.silent()[0])}
}

// checkFailedMembers reports nodes that are down or that no responding node can reach.
func (e *Survey) checkFailedMembers() []problem.Problem {
	responding, caution := e.responding(), ""
	witnesses := "any other node"
	if len(responding) < len(e.Nodes)-1 || e.inMinority() {
		var names []string
		for _, o := range responding {
			names = append(names, o.Name)
		}
		witnesses = formatNames(names)
	}
	if e.inMinority() {
		caution = checkOtherSide + ". Otherwise "
	}
	var silent, stopped []problem.Problem
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if !n.gone {
			continue
		}
		for _, o := range responding {
			e.explain(o, problem.Member, n.Name)
		}
		start := fmt.Sprintf("start its agent ('systemctl start meshkv' on %s)", n.Name)
		remove := ". If it is gone permanently: meshkv force-leave " + n.Name
		if n.Stopped {
			stopped = append(stopped, newProblem(problem.Gone, []string{n.Name}, fmt.Sprintf("%s at %s was stopped", n.Name, n.Addr), start+remove))
			continue
		}
		silent = append(silent, newProblem(problem.Gone, []string{n.Name}, fmt.Sprintf("%s at %s does not answer %s", n.Name, n.Addr, witnesses),
			caution+start+" or repair the network to it"+remove))
	}
	return append(summarizeGone(silent, "do not answer "+witnesses, caution+"start their agents, or repair the network to them"),
		summarizeGone(stopped, "were stopped", "start their agents")...)
}

// summarizeGone merges the findings about many failed members into one.
func summarizeGone(all []problem.Problem, state, fix string) []problem.Problem {
	if len(all) <= maxGoneFindings {
		return all
	}
	var names []string
	for _, f := range all {
		names = append(names, f.Nodes...)
	}
	return []problem.Problem{newProblem(
		problem.Gone, names, fmt.Sprintf("%d members %s: %s", len(names), state, formatNames(names)),
		fix+". If they are gone permanently: meshkv force-leave --failed",
	)}
}
