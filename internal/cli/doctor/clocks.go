package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// ClockTolerance is the largest acceptable difference between two nodes' clocks.
const ClockTolerance = time.Second

const enableNTP = "enable time synchronization, for example with 'timedatectl set-ntp true' or 'chronyc makestep'"

var errWrongClock = errors.New("no connection, because of a wrong clock")

// checkClocks reports the responding nodes whose clock differs from the median.
func (e *Survey) checkClocks() (all []problem.Problem) {
	nodes := slices.DeleteFunc(e.responding(), func(n *Node) bool { return n.NodeStatus.Diagnosis == nil })
	if len(nodes) < 2 {
		return nil
	}
	slices.SortStableFunc(nodes, func(a, b *Node) int { return cmp.Compare(a.clockOffset, b.clockOffset) })
	half := len(nodes) / 2
	median := nodes[half]
	var wrong []*Node
	for _, n := range nodes {
		if (n.clockOffset - median.clockOffset).Abs() > ClockTolerance+n.clockError+median.clockError {
			wrong = append(wrong, n)
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	for _, n := range nodes {
		e.explain(n, problem.Clock, "")
	}
	for _, n := range wrong {
		farthest := max(n.clockOffset-nodes[0].clockOffset, nodes[len(nodes)-1].clockOffset-n.clockOffset)
		// Of two clocks that differ by more than the limit, at least one is half of it from the median.
		if farthest > mesh.MaxClockAhead && (n.clockOffset-median.clockOffset).Abs() > mesh.MaxClockAhead/2 {
			e.markRefused(n)
		}
	}
	if len(nodes)%2 == 0 && slices.Equal(wrong, nodes[:half]) { // a tie, so either half may be right
		sides := []string{formatNames(namesOf(wrong)), formatNames(namesOf(nodes[half:]))}
		slices.Sort(sides)
		if e.refused[wrong[0].Name] {
			for _, n := range nodes[half:] {
				e.markRefused(n)
			}
		}
		format := "the clocks of %s and %s differ by %s"
		if half > 1 {
			format = "the clocks of %s differ from those of %s by %s"
		}
		cause := fmt.Sprintf(format, sides[0], sides[1], formatSkew(median.clockOffset-wrong[half-1].clockOffset))
		return []problem.Problem{newProblem(problem.Clock, namesOf(nodes), cause, "on the node whose clock is wrong, "+enableNTP)}
	}
	for _, n := range wrong {
		direction := "ahead of"
		if n.clockOffset < median.clockOffset {
			direction = "behind"
		}
		all = append(all, newProblem(problem.Clock, []string{n.Name}, fmt.Sprintf("the clock of %s is %s %s most others", n.Name, formatSkew(n.clockOffset-median.clockOffset), direction), "on "+n.Name+" "+enableNTP))
	}
	return all
}

// checkRefusals reports the members that doctor could not query, because a wrong clock keeps them
// from connecting to the responding nodes. Their clocks cannot be measured, so either side may be wrong.
//
// A node names only the peer of its latest refusal. Other unreachable members are therefore
// included if they are evidently running.
func (e *Survey) checkRefusals() []problem.Problem {
	var witnesses []*Node
	named := make(map[string]bool)
	for _, n := range e.responding() {
		if w, ok := n.warning(problem.Clock, ""); ok {
			witnesses = append(witnesses, n)
			for _, name := range w.Nodes {
				named[name] = true
			}
		}
	}
	if len(named) > 0 { // the other warnings are about a skew; versions up to 0.5 name no nodes in either kind
		witnesses = slices.DeleteFunc(witnesses, func(n *Node) bool { w, _ := n.warning(problem.Clock, ""); return len(w.Nodes) == 0 })
	}
	var refused []*Node
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if n.Err == nil || errors.Is(n.Err, errOutOfTime) || len(witnesses) == 0 {
			continue
		}
		heard := slices.ContainsFunc(witnesses, func(o *Node) bool { return e.receivesUDP(o, n) == yes })
		if named[n.Name] || n.lacksIncarnation() || len(named) > 0 && heard {
			refused = append(refused, n)
		}
	}
	if len(refused) == 0 {
		return nil
	}
	for _, n := range refused {
		n.Err = errWrongClock
		e.markRefused(n)
	}
	example, _ := witnesses[0].warning(problem.Clock, "")
	p := newProblem(problem.Clock, namesOf(refused),
		fmt.Sprintf("a wrong clock separates %s from %s: %s", formatNames(namesOf(refused)), formatNames(namesOf(witnesses)), problem.Named(witnesses[0].Name, example.Cause)),
		"compare the clocks of these machines, and on the wrong ones "+enableNTP+"; the nodes then reconnect by themselves")
	if len(witnesses) <= len(refused) { // the witnesses are at least as likely to be wrong
		p.Nodes = namesOf(slices.Concat(refused, witnesses))
		for _, n := range witnesses {
			e.markRefused(n)
		}
	}
	for _, n := range witnesses {
		e.explain(n, problem.Clock, "")
		p = n.reported(p, problem.Clock, "")
	}
	return []problem.Problem{p}
}

// lacksIncarnation reports whether n is a meshkv node that is listed without an incarnation. The
// mesh discards an incarnation that starts in the future.
func (n *Node) lacksIncarnation() bool {
	return n.Inc != "" && strings.Trim(n.Inc, "0") == "" && (n.APIAddr != "" || len(n.Roles) > 0)
}

// markRefused records that the clock of n explains its missing links.
func (e *Survey) markRefused(n *Node) {
	e.refused[n.Name] = true
	e.explain(n, problem.NotReached, "")
	for _, o := range e.responding() {
		e.explain(o, problem.Member, n.Name)
		e.explain(n, problem.Member, o.Name)
	}
}

// namesOf returns the sorted names of the nodes.
func namesOf(nodes []*Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

// formatSkew formats a clock difference, rounded to the precision of the measurement.
func formatSkew(d time.Duration) string { return d.Abs().Round(100 * time.Millisecond).String() }
