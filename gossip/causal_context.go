package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// A Past is a compact description of all the writes that a replica had seen at one
// moment, for use in consistency tokens. It lists the dots of the few incarnations that
// wrote most recently. All other clock entries are reduced to one hash, which is equal
// on every replica that has the same entries.
type Past struct {
	Dots   crdt.Dots
	Rest   reconcile.Sum // hash of the clock entries that are not listed in Dots; zero if there are none
	Newest crdt.Inc      // newest incarnation that the replica knew; the hash Rest excludes newer incarnations
}

// maxRecentWriters is the number of most recent writers that are tracked.
const maxRecentWriters = 32

// recentWriters lists the incarnations whose clock entries changed most recently,
// latest first. It also tracks the newest incarnation seen.
type recentWriters struct {
	incs   [maxRecentWriters]crdt.Inc
	n      int
	newest crdt.Inc
}

// guessRecentWriters initializes the list from a clock, assuming that the newest
// incarnations are the most likely to be writing.
func guessRecentWriters(c *crdt.Clock) (s recentWriters) {
	incs := c.Incs()
	for _, inc := range incs[max(0, len(incs)-maxRecentWriters):] {
		if inc != 0 {
			s.note(inc)
		}
	}
	return s
}

func (s *recentWriters) note(inc crdt.Inc) {
	s.newest = max(s.newest, inc)
	i := 0
	for i < s.n && s.incs[i] != inc {
		i++
	}
	switch {
	case i < s.n:
	case s.n < maxRecentWriters:
		s.n++
	default:
		i--
	}
	copy(s.incs[1:i+1], s.incs[:i])
	s.incs[0] = inc
}

// Past returns a compact description of the writes that this replica has seen. The
// argument spans limits the number of spans in the result's Dots field.
func (r *Replicator) Past(spans int) Past {
	clock := r.replica.Clock()
	p := Past{Rest: r.clock.root(clock), Newest: r.clock.newest}
	for _, inc := range r.clock.incs[:r.clock.n] {
		e := clock.Entry(inc)
		if len(e.Islands) > spans { // a restore can leave thousands, which are not worth copying
			continue
		}
		dots := e.Dots(inc)
		if len(dots) == 0 || len(dots) > spans-len(p.Dots) {
			continue
		}
		p.Dots = append(p.Dots, dots...)
		p.Rest = r.clock.sum.Swap(p.Rest, inc, e, crdt.Entry{})
	}
	slices.SortFunc(p.Dots, func(a, b crdt.Span) int {
		return crdt.Dot{Inc: a.Inc, Seq: a.Lo}.Compare(crdt.Dot{Inc: b.Inc, Seq: b.Lo})
	})
	return p
}

// Lacks returns the dots in p.Dots that this replica has not seen. The result unsure is
// true if the hash p.Rest does not match the local clock. A mismatch is ambiguous: the
// replica may be missing further writes, or it may have seen more writes than p
// describes.
func (r *Replicator) Lacks(p Past) (missing crdt.Dots, unsure bool) {
	clock := r.replica.Clock()
	missing = clock.Missing(p.Dots)
	if p.Rest == (reconcile.Sum{}) {
		return missing, false
	}
	rest := r.clock.root(clock)
	without := func(inc crdt.Inc) { rest = r.clock.sum.Swap(rest, inc, clock.Entry(inc), crdt.Entry{}) }
	var last crdt.Inc
	for _, sp := range p.Dots {
		if sp.Inc != last {
			without(sp.Inc)
			last = sp.Inc
		}
	}
	for _, inc := range r.clock.incs[:r.clock.n] {
		if inc > p.Newest {
			without(inc)
		}
	}
	return missing, rest != p.Rest
}

// Seek fetches the ops with the given dots for a caller that is waiting for them. The
// argument from identifies a node that is known to have the ops.
//
// The ops are probably on their way already, so Seek requests them only if they do not
// arrive shortly. If there is a link to the node from, the request goes to that node.
// Otherwise it goes to the nearest neighbor, after a longer wait, because the neighbor
// may not have the ops yet either.
func (r *Replicator) Seek(now time.Time, from crdt.Inc, dots crdt.Dots) {
	r.beginCall(now)
	for _, w := range r.wants {
		dots = dotset.Minus(dots, w.dots)
	}
	if len(dots) == 0 {
		return
	}
	var at *link
	for _, l := range r.sortedLinks {
		if l.peerInc == from && from != 0 {
			at = l
			break
		}
		if l.role != RoleQuiet && (at == nil || l.rtt < at.rtt) {
			at = l
		}
	}
	if at == nil { // no peer is connected; anti-entropy will fetch the ops once one connects
		return
	}
	r.handleIHave(at, dots, at.peerInc != from)
	r.graftDue()
	r.wakeReady()
}
