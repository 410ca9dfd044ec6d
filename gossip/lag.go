package gossip

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// Limits of the replication lag histograms.
const (
	// lagWindow is the period that the lag quantiles cover. It consists of two halves:
	// the current one, which is still filling, and the previous one.
	lagWindow = 5 * time.Minute
	// maxOrigins limits the number of writers that have their own lag histogram. It is far
	// above any cluster's size, and only bounds the memory that a faulty peer can claim.
	// Further writers count only in the total. Their heartbeats (beacons) are dropped and
	// counted, because a beacon could loop forever without per-writer state.
	maxOrigins = 1 << 16
	// lagBins is the number of histogram bins. There are two bins per doubling of the
	// lag in milliseconds. The last bin starts at 13 min and has no upper bound.
	lagBins = 40
)

// lagBin returns the histogram bin for a lag of ms milliseconds. A negative lag, which
// means that the origin's clock is ahead of ours, counts as zero.
func lagBin(ms int64) int {
	if ms <= 1 {
		return int(max(ms, 0))
	}
	e := bits.Len64(uint64(ms)) - 1
	return min(2*e+int(ms>>(e-1)&1), lagBins-1)
}

// lagBound returns the exclusive upper bound of histogram bin i.
func lagBound(i int) time.Duration {
	if i < 2 {
		return time.Duration(i+1) * time.Millisecond
	}
	half := time.Millisecond << (i / 2) / 2
	return time.Duration(3+i%2) * half
}

// A lagHistory is a histogram of replication lag over a sliding window. The zero value
// is empty.
type lagHistory struct {
	// bins covers only the range of bins that has been used, starting at bin first. Every
	// node has a histogram for every writer, and most writers have few samples.
	bins  []lagCounts
	first int
}

// lagCounts holds a bin's samples in the current and the previous half of lagWindow.
type lagCounts struct{ current, previous uint32 }

func (c lagCounts) sum() int64 { return int64(c.current) + int64(c.previous) }

func (h *lagHistory) record(ms int64) {
	bin := lagBin(ms)
	if len(h.bins) == 0 {
		h.first = bin
	}
	for ; bin < h.first; h.first-- {
		h.bins = slices.Insert(h.bins, 0, lagCounts{})
	}
	for bin >= h.first+len(h.bins) {
		h.bins = append(h.bins, lagCounts{})
	}
	h.bins[bin-h.first].current++
}

func (h *lagHistory) rotate() {
	for i, c := range h.bins {
		h.bins[i] = lagCounts{previous: c.current}
	}
}

// summary returns the sample count and the quantiles. Each quantile is rounded up to
// the upper bound of its bin, so it may be too high by up to the width of one bin.
// There are two bins per doubling of the lag.
func (h *lagHistory) summary() (s LagSummary) {
	for _, c := range h.bins {
		s.Recent += c.sum()
	}
	var seen int64
	for i, c := range h.bins {
		if c.sum() == 0 {
			continue
		}
		seen += c.sum()
		if s.P50 == 0 && 2*seen >= s.Recent {
			s.P50 = lagBound(h.first + i)
		}
		if s.P99 == 0 && 100*seen >= 99*s.Recent {
			s.P99 = lagBound(h.first + i)
		}
	}
	return s
}

// A LagSummary describes replication lag: how old writes and heartbeats are when they
// arrive, measured as the local clock minus the writer's timestamp.
type LagSummary struct {
	Recent   int64         // number of samples from which the quantiles are computed; about the last five minutes
	P50, P99 time.Duration // zero if there are no recent samples
}

// An OriginLag is the replication lag of the writes from one writer.
type OriginLag struct {
	Origin crdt.Inc
	Heard  time.Time // when the writer's latest op or heartbeat arrived
	LagSummary
}

// A lagTracker holds the replication lag histograms, in total and per origin.
type lagTracker struct {
	origins  map[crdt.Inc]*originLag
	total    lagHistory
	rotateAt int64
}

type originLag struct {
	history  lagHistory
	lastSeen int64
	beacon   crdt.HLC // timestamp of the newest beacon received
}

// origin returns the entry for inc, creating it if necessary. It returns nil if
// maxOrigins entries already exist.
func (g *lagTracker) origin(inc crdt.Inc) *originLag {
	o := g.origins[inc]
	if o == nil && len(g.origins) < maxOrigins {
		if g.origins == nil {
			g.origins = make(map[crdt.Inc]*originLag)
		}
		o = &originLag{}
		g.origins[inc] = o
	}
	return o
}

// record adds a lag sample of ms milliseconds to the total histogram and, unless o is
// nil, to that origin's histogram.
func (g *lagTracker) record(o *originLag, ms, nowNs int64) {
	g.total.record(ms)
	if o != nil {
		o.history.record(ms)
		o.lastSeen = nowNs
	}
}

// tick advances the sliding window and drops origins that have been silent for a whole
// lagWindow.
func (g *lagTracker) tick(nowNs int64) {
	if nowNs < g.rotateAt {
		return
	}
	g.rotateAt = nowNs + int64(lagWindow/2)
	g.total.rotate()
	for inc, o := range g.origins {
		o.history.rotate()
		if nowNs-o.lastSeen >= int64(lagWindow) {
			delete(g.origins, inc)
		}
	}
}

// Lags returns the replication lag over all origins, and the lag of up to limit
// recently active origins, highest first.
func (r *Replicator) Lags(limit int) (total LagSummary, origins []OriginLag) {
	for inc, o := range r.lags.origins {
		origins = append(origins, OriginLag{Origin: inc, Heard: time.Unix(0, o.lastSeen), LagSummary: o.history.summary()})
	}
	coldsort.SortFunc(origins, func(a, b OriginLag) int {
		return cmp.Or(cmp.Compare(b.P99, a.P99), cmp.Compare(b.P50, a.P50), cmp.Compare(a.Origin, b.Origin))
	})
	return r.lags.total.summary(), origins[:min(limit, len(origins))]
}
