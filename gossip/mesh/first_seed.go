package mesh

import "time"

// A starting node dials one seed first, because that seed's member list usually shows that the
// other seeds are live members. Each further seed would cost a link and a push/pull.
//
// The delays are short, because the layers above allow a seed only a few seconds to answer.
const (
	seedLinkWait = controlTick     // how long the other seeds wait for a link
	seedListWait = 3 * controlTick // how long they wait in all, if there is a link but no member list
)

// firstSeed is the roster's state for dialing one seed first.
type firstSeed struct {
	// disabled is true for a node that needs a link to every seed anyway, or whose bootstrap
	// depends on their answers: a member of a full mesh that restarts, or a server.
	disabled bool
	dialed   time.Time    // zero until the first dial
	cluster  clusterState // as of that dial
}

// tickSeeds returns the dials of seeds that are due. The first seed depends on the incarnation,
// whose low bits are random, so that the seeds share the nodes of a mass start.
func (r *roster) tickSeeds(now time.Time) (acts []action) {
	for i := range uint64(len(r.seeds)) {
		s := r.seeds[(r.self.inc+i)%uint64(len(r.seeds))]
		switch {
		case s.dialing, now.Before(s.next):
		case r.seedSatisfied(now, s):
			s.next, s.postponed = now.Add(r.jitter(r.timing.Redial)), false
		case r.awaitsFirstSeed(now):
			s.postponed = true
		default:
			if r.firstSeed.dialed.IsZero() {
				r.firstSeed.dialed, r.firstSeed.cluster = now, r.cluster
			}
			a := action{kind: actSeed, addr: s.addr, seed: s}
			if s.postponed {
				a.cluster = &r.firstSeed.cluster
			}
			s.dialing, s.postponed = true, false
			acts = append(acts, a)
		}
	}
	return acts
}

// awaitsFirstSeed reports whether the other seeds must wait for the result of the first dial.
func (r *roster) awaitsFirstSeed(now time.Time) bool {
	if r.firstSeed.disabled || r.firstSeed.dialed.IsZero() {
		return false
	}
	waited := now.Sub(r.firstSeed.dialed)
	if r.links == 0 {
		return waited < seedLinkWait
	}
	return waited < seedListWait && !r.membersSynced(now)
}
