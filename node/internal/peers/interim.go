package peers

import (
	"cmp"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

// In a mass start, most of a node's neighbors are soon displaced by members that join later.
// A link costs a handshake and a comparison of every keyspace, so a node postpones the links to
// its neighbors until the joins pause. Meanwhile it gossips with a few interim neighbors.

const (
	// startPeriod is how long after its start a node may have interim neighbors. A member that
	// started less than this before the node counts as having started with it.
	startPeriod = 30 * time.Second
	// joinPause is how long the members must be unchanged for a mass start to be over.
	joinPause = maxDebounce
	// minInterim is the number of interim neighbors below which a node opens further links.
	minInterim = 2
)

// useInterim chooses the interim neighbors of a node that has started recently, and returns the
// links to want. The argument wanted lists its neighbors in all keyspaces.
func (s *snapshot) useInterim(old *snapshot, self string, wanted []string, overloaded bool) []string {
	previous, linked := sortedSet(slices.Concat(old.interim, neighbors(old.cluster.links))), linkedAmong(s.view, wanted)
	inRings := len(s.cluster.links.Direct) == 0 // the members of a small zone form a full mesh, which does not forward
	s.postponed = inRings && time.Since(s.cluster.since) < joinPause && inMassStart(s.view, s.view.Member(self))
	switch {
	case s.postponed:
		s.interim = interimNeighbors(s.view, previous, wanted)
		wanted, linked = slices.Concat(s.interim, s.cluster.links.Bridge), linkedAmong(s.view, s.interim) // nothing replaces a bridge
	case len(linked) < len(wanted):
		s.interim = linkedAmong(s.view, old.interim)
		wanted = append(wanted, s.interim...)
	}
	// In a mass start, nodes know different members, so a peer may rely on a link that is not
	// to a neighbor of this node. An overloaded node leaves such a peer to anti-entropy.
	detached := len(linked) == 0 && len(wanted) > 0
	s.pushesToAll = detached || s.postponed && !overloaded
	return wanted
}

// inMassStart reports whether the cluster is too large for a full mesh, and most of its live
// members have started together with self.
func inMassStart(view *View, self *Member) bool {
	others := view.others((*Member).Alive)
	recent := 0
	for _, m := range others {
		if startedWith(m, self) {
			recent++
		}
	}
	return len(others) >= overlay.MaxComplete && 2*recent > len(others)
}

// startedWith reports whether m was still in its start period when other started.
func startedWith(m, other *Member) bool {
	return other.Inc.BirthMs()-m.Inc.BirthMs() < startPeriod.Milliseconds()
}

// interimNeighbors returns the sorted names of the peers to gossip with instead of those in
// current. It keeps the previous ones that have a link, unless they are past their start period
// and thus push only to their neighbors. If too few remain, it adds the oldest members of current,
// which connects each node to the part of the cluster that formed before it.
func interimNeighbors(view *View, previous, current []string) []string {
	newest := slices.MaxFunc(view.Monitored, func(a, b *Member) int { return cmp.Compare(a.Inc, b.Inc) })
	names := slices.DeleteFunc(linkedAmong(view, previous), func(name string) bool { return !startedWith(view.Member(name), newest) })
	byAge := slices.SortedFunc(slices.Values(current), func(a, b string) int { return cmp.Compare(view.Member(a).Inc, view.Member(b).Inc) })
	for _, name := range byAge {
		if len(names) < minInterim && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return sortedSet(append(names, linkedAmong(view, current)...))
}

// linkedAmong returns those of the named members that have a link.
func linkedAmong(view *View, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return view.Member(name).link.inc == 0 })
}

func sortedSet(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
