package model

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// retireAge is the number of newer incarnations that must exist before an incarnation
// may be retired.
const retireAge = 2

// A survey is a node's published crdt.Survey and the incarnation that published it.
type survey struct {
	inc crdt.Inc
	crdt.Survey
}

// seals is the shared state of the sealing protocol in a schedule.
type seals struct {
	// orderly restricts the schedule to normal operation: only stopped incarnations are
	// closed, no process starts from an older or foreign directory, and no op stays in
	// flight for longer than an agreement takes. No cell may be rejected in such a
	// schedule.
	orderly  bool
	surveys  []survey         // latest published survey, by node
	views    [][]crdt.Inc     // views[i][j] is node j's incarnation as node i knows it
	gone     [][]bool         // gone[i][j] is set if node i has reaped node j
	record   *crdt.Agreement  // the latest agreement
	older    []crdt.Agreement // earlier agreements, which a replica may still receive
	rejected dotSet
}

func (w *world) newSeals() seals {
	s := seals{orderly: w.chance(50), surveys: make([]survey, len(w.nodes)), rejected: dotSet{}}
	for range w.nodes {
		view := make([]crdt.Inc, len(w.nodes))
		for i, n := range w.nodes {
			view[i] = n.real.Inc()
		}
		s.views, s.gone = append(s.views, view), append(s.gone, make([]bool, len(w.nodes)))
	}
	return s
}

// writer picks a random node to write. If the node's incarnation is below the horizon,
// it first gets a new one.
func (w *world) writer() *node {
	n := w.node()
	w.learnHorizon(n)
	return n
}

func (w *world) learnHorizon(n *node) {
	if n.real.Inc() < n.real.Clock().Horizon() {
		w.renew(n)
	}
}

func (w *world) renew(n *node) {
	w.tally.Renewed++
	inc := w.mint()
	n.real.Renew(inc)
	n.ref.inc, n.ref.seq = inc, 0
}

// publish makes a random node publish its survey.
func (w *world) publish() {
	n := w.node()
	if w.bug != bugSurveyEmpty && !n.synced || w.orderly && w.hasLateOp(n, 0) {
		return // not synced yet, or an op in flight is about to change the survey
	}
	if inc := n.real.Inc(); !n.real.Clock().Entry(inc).Closed && inc >= n.real.Clock().Horizon() {
		w.tally.Published++
		w.surveys[n.id] = survey{inc, n.real.Survey(n.cells)}
	}
}

// refresh simulates a membership update: one node learns another's current incarnation
// and stops treating it as reaped.
func (w *world) refresh() {
	x, n := w.node(), w.node()
	w.views[x.id][n.id], w.gone[x.id][n.id] = n.real.Inc(), false
}

// reap makes one node reap another, which may still be running.
func (w *world) reap() {
	x, n := w.node(), w.node()
	if x == n || w.orderly {
		return
	}
	w.tally.Reaped++
	w.gone[x.id][n.id] = true
	w.closeAt(x, w.views[x.id][n.id])
}

// idlePeriod simulates a period without writes, in which most state reaches most nodes.
func (w *world) idlePeriod() {
	order := w.rng.Perm(len(w.nodes))
	apart := w.chance(40) // skip anti-entropy; the surveys may match anyway
	for _, i := range order {
		for inc := crdt.Inc(1); inc <= w.lastInc; inc++ {
			ended := !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.real.Inc() == inc })
			if e := w.nodes[i].real.Clock().Entry(inc); ended && e.Max() > 0 && !e.Closed && !apart && w.chance(50) {
				w.closeAt(w.nodes[i], inc)
			}
		}
	}
	for _, i := range append(order, order...) {
		if j := w.rng.IntN(len(w.nodes)); i != j && !apart {
			w.fullRound(w.nodes[i], w.nodes[j])
		}
		w.refresh()
		w.publish()
	}
	for range 2 * len(w.nodes) {
		w.refresh()
		w.publish()
	}
	if w.votes != nil && w.chance(80) {
		w.propose()
		for range 3 * len(w.nodes) {
			w.vote()
		}
		w.adopt()
		return
	}
	for range w.nodes {
		w.decide()
		w.agree()
	}
}

// decide makes a random node try to reach an agreement from the surveys of all members
// that it has not reaped.
func (w *world) decide() {
	x := w.node()
	own := x.real.Survey(x.cells)
	limit := max(w.lastInc, retireAge) - retireAge
	if x.real.Clock().Entry(x.real.Inc()).Closed || w.bug != bugSurveyEmpty && !x.synced {
		return
	}
	var others []crdt.Survey
	for _, n := range w.nodes {
		if n == x || w.gone[x.id][n.id] {
			continue
		}
		inc := w.views[x.id][n.id]
		s := w.surveys[n.id]
		closed := x.real.Clock().Entry(inc).Closed || x.real.Clock().Retired(inc)
		switch {
		case w.bug == bugCountAnswers && s.inc != inc: // the bug: ignore members that have not published
			continue
		case w.bug == bugSkipClosed && closed:
			continue
		case s.inc != inc || closed:
			return
		}
		others = append(others, s.Survey)
		limit = min(limit, inc)
	}
	a, ok := crdt.Decide(own, others, limit)
	if !ok || w.orderly && w.hasLateOp(x, a.Horizon) {
		return
	}
	w.tally.Decided++
	if w.orderly {
		w.discardOldOps(x, a.Horizon)
	}
	if w.record != nil {
		w.older = append(w.older, *w.record)
	}
	w.record = &a
}

// hasLateOp reports whether an op that x has not seen is in flight from an incarnation
// that is closed or below horizon.
func (w *world) hasLateOp(x *node, horizon crdt.Inc) bool {
	clock := x.real.Clock()
	for _, from := range w.queues {
		for _, q := range from {
			for _, m := range q {
				for _, d := range m.ref.covers {
					if !clock.Contains(d) && (d.Inc < horizon || clock.Entry(d.Inc).Closed) {
						return true
					}
				}
			}
		}
	}
	return false
}

// discardOldOps drops in-flight ops of incarnations that are closed or below horizon.
// In a real cluster they would have arrived within a minute.
func (w *world) discardOldOps(x *node, horizon crdt.Inc) {
	for from := range w.queues {
		for to := range w.queues[from] {
			w.queues[from][to] = slices.DeleteFunc(w.queues[from][to], func(m message) bool {
				return slices.ContainsFunc(m.ref.covers, func(d crdt.Dot) bool {
					return d.Inc < horizon || x.real.Clock().Entry(d.Inc).Closed
				})
			})
		}
	}
}

// agree delivers an agreement, usually the latest, to a random node.
func (w *world) agree() {
	n := w.node()
	if w.record == nil || w.bug != bugSurveyEmpty && !n.synced {
		return
	}
	a := *w.record
	if len(w.older) > 0 && w.chance(20) {
		a = w.older[w.rng.IntN(len(w.older))]
	}
	before := slices.DeleteFunc(n.real.Clock().Incs(), func(inc crdt.Inc) bool { return inc == 0 })
	if n.real.Agree(a, n.cells) {
		w.tally.Agreed++
		for _, inc := range before {
			if n.real.Clock().Retired(inc) {
				w.tally.Retired++
			}
		}
		n.ref.agree(a.Horizon)
		w.persist(n)
		w.check(n)
	}
}

// reject records the dots that the reference rejected in an anti-entropy round, and
// checks that the real replica reported the same ones.
func (w *world) reject(n *node, dots []crdt.Dot) {
	reported := dotSet{}
	for _, c := range n.real.Changes().Rejected {
		reported[c.Dot] = true
	}
	for _, d := range dots {
		if !reported[d] {
			w.fail("node %d: %v is lost and was not reported", n.id, d)
		}
		delete(reported, d)
		w.rejected[d] = true
		w.tally.Rejected++
		if w.orderly {
			w.fail("node %d: %v was rejected in an orderly schedule", n.id, d)
		}
	}
	if len(reported) > 0 {
		w.fail("node %d: %d cells were reported and not rejected", n.id, len(reported))
	}
}

// checkRemovalJustified checks that the dropped cell d was either removed by an op that
// n has applied or reported as rejected.
func (w *world) checkRemovalJustified(n *node, d crdt.Dot) {
	if w.rejected[d] {
		return
	}
	for a := range n.ref.A {
		if slices.Contains(w.issued[a].removes, d) {
			return
		}
	}
	w.fail("node %d: %v is gone, no known op removed it, and it was not reported", n.id, d)
}
