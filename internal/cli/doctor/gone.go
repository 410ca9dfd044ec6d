package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// maxGoneFindings is the largest number of failed members that are reported
// individually. Beyond it, a single finding lists them all.
const maxGoneFindings = 3

func isDown(s client.MemberStatus) bool { return s == client.MemberSuspect || s == client.MemberFailed }

// isGone reports whether n is unreachable, and every responding node that lists it considers it
// suspect or failed. A node that joined after the failure does not list it.
func (e *Survey) isGone(n *Node) bool {
	return n.Err != nil && isDown(n.Status) && !slices.ContainsFunc(e.responding(), func(o *Node) bool {
		m, listed := o.members[n.Name]
		return listed && !isDown(m.Status)
	})
}

// reached reports whether n is up as the first node sees it, and has not failed to respond.
func (n *Node) reached() bool {
	return !isDown(n.Status) && (n.Err == nil || errors.Is(n.Err, errOutOfTime))
}

// otherSide returns a member that is down without having announced a stop, if the first node may be
// on the smaller side of a partition. Otherwise it returns "". A member that has not responded
// counts for the other side even before it is suspected.
func (e *Survey) otherSide() (name string) {
	reached, silent := 0, 0
	for _, n := range role.PreferPermanent(e.Nodes, func(n Node) []string { return n.Roles }) {
		switch {
		case n.reached():
			reached++
		case !isDown(n.Status):
			silent++
		case !n.Stopped:
			silent, name = silent+1, cmp.Or(name, n.Name)
		}
	}
	if !problem.IsMinority(reached, silent) {
		return ""
	}
	return name
}

// checkMinority reports that doctor's own side may be the one that is cut off.
func (e *Survey) checkMinority() []problem.Problem {
	other, reached := e.otherSide(), 0
	if other == "" {
		return nil
	}
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.reached() && n.Name != e.firstNode {
			reached++
		}
	}
	return []problem.Problem{seenBy(problem.NewMinority(e.firstNode, reached, len(e.Nodes)+len(e.vanished)-1, other), e.firstNode)}
}

// checkFailedMembers reports nodes that are down or that no responding node can reach.
func (e *Survey) checkFailedMembers() []problem.Problem {
	responding := e.responding()
	var silent, stopped, isolated []problem.Problem
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if !n.gone {
			continue
		}
		p := e.observeGone(n, responding)
		start := fmt.Sprintf("start its agent ('systemctl start meshkv' on %s)", n.Name)
		remove := ". If it is gone permanently: meshkv force-leave " + n.Name
		switch {
		case n.Stopped:
			p.Cause, p.Fix = fmt.Sprintf("%s at %s was stopped", n.Name, n.Addr), start+remove
			stopped = append(stopped, p)
		case isIsolated(n, responding):
			p.Cause = fmt.Sprintf("%s at %s answers pings, but has no connection to any member", n.Name, n.Addr)
			p.Fix = fmt.Sprintf("open TCP port %s between %s and the other members, in both directions, and check its log", portOf(n.Addr), n.Name)
			isolated = append(isolated, p)
		default:
			p.Cause, p.Fix = fmt.Sprintf("%s at %s does not answer", n.Name, n.Addr), start+" or repair the network to it"+remove
			silent = append(silent, p)
		}
	}
	removeAll := ". If they are gone permanently: meshkv force-leave --failed"
	if slices.ContainsFunc(e.Nodes, func(n Node) bool { return n.gone && n.Status == client.MemberSuspect }) { // that command would skip them
		removeAll = ". Some are not marked as failed yet; to remove them, run doctor again in a few seconds"
	}
	return slices.Concat(isolated, summarizeGone(silent, "do not answer", "start their agents, or repair the network to them"+removeAll),
		summarizeGone(stopped, "were stopped", "start their agents"+removeAll))
}

// isIsolated reports whether n has failed although it is running. A member that has crashed is silent
// for longer than maxSilence before it counts as failed.
func isIsolated(n *Node, responding []*Node) bool {
	const maxSilence = 2 * time.Second
	return n.Status == client.MemberFailed && slices.ContainsFunc(responding, func(o *Node) bool {
		if o.NodeStatus.Diagnosis == nil {
			return false
		}
		silence, heard := o.NodeStatus.Diagnosis.Heard[n.Name]
		return heard && silence < maxSilence && o.hasWarning(problem.Member, n.Name)
	})
}

// observeGone returns a problem without a text that says which nodes list n as down, and how
// long ago the last of them saw it. It marks their warnings about n as explained.
func (e *Survey) observeGone(n *Node, responding []*Node) problem.Problem {
	p := problem.Problem{Code: problem.Gone, Nodes: []string{n.Name}}
	for _, o := range responding {
		e.explain(o, problem.Member, n.Name)
		m, listed := o.members[n.Name]
		if !listed {
			continue
		}
		p.SeenBy = append(p.SeenBy, o.Name)
		if !m.LastSeen.IsZero() {
			age := max(int64(time.Since(m.LastSeen.Add(-o.clockOffset)).Seconds()), 1)
			p.AgeSeconds = min(age, cmp.Or(p.AgeSeconds, age))
		}
	}
	if len(p.SeenBy) == 0 { // the first node has provided the member list, and failed afterwards
		p.SeenBy = []string{e.firstNode}
	}
	return p
}

// summarizeGone merges the findings about many failed members into one, which has the age of
// the latest failure.
func summarizeGone(all []problem.Problem, state, fix string) []problem.Problem {
	if len(all) <= maxGoneFindings {
		return all
	}
	p := problem.Problem{Code: problem.Gone, Fix: fix, AgeSeconds: all[0].AgeSeconds}
	for _, f := range all {
		p.Nodes, p.AgeSeconds = append(p.Nodes, f.Nodes...), min(p.AgeSeconds, f.AgeSeconds)
		p = seenBy(p, f.SeenBy...)
	}
	p.Cause = fmt.Sprintf("%d members %s: %s", len(p.Nodes), state, formatNames(p.Nodes))
	return []problem.Problem{p}
}
