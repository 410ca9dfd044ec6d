package gossip

import (
	"slices"
	"time"
)

const (
	// distantRTT is the round-trip time from which a peer in another zone counts as
	// distant. Bandwidth to such a peer is usually scarce or expensive.
	distantRTT = 20 * time.Millisecond
	// bulkCells is how many more cells a peer must have for a round with it to count as a
	// bulk copy.
	bulkCells = 20_000
	// nearWait is how long a new link to a distant peer waits before a bulk copy. A node
	// that joins through a distant seed needs about this long to link to its own zone. It
	// must be shorter than bootstrapGrace.
	nearWait = int64(2 * time.Second)

	// The flow control window of an anti-entropy round grows by its base size for each
	// windowStep of round-trip time, up to maxWindowScale times. The window then allows
	// more than the default Limits.SessionBytes at any distance up to 400 ms.
	windowStep     = 25 * time.Millisecond
	maxWindowScale = 16
)

// lacksBulk reports whether a round on l would be a bulk copy.
func (r *Replicator) lacksBulk(l *link) bool {
	return l.summaries.PeerCells()-r.replica.Cells().Len() >= bulkCells
}

// defersDistantRound reports whether the peer of l is distant, and a round with it should
// wait because another peer may provide the same cells. That is either a closer peer that
// has not linked yet, or the source of a bulk copy in progress.
func (r *Replicator) defersDistantRound(l *link) bool {
	if l.near || l.rtt < distantRTT {
		return false
	}
	return r.lacksBulk(l) && r.nowNs-l.since < nearWait ||
		slices.ContainsFunc(r.sortedLinks, func(x *link) bool { return x.round != nil && x.round.bulk })
}

// windowScale returns the factor for the flow control window of a round on l.
func (l *link) windowScale() int { return int(min(1+l.rtt/windowStep, maxWindowScale)) }
