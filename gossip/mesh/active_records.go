package mesh

import (
	"math"
	"slices"

	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// Most members of a large cluster need no work from a given node: they are alive, and the
// node neither has nor wants a link to them. The roster's periodic work skips the records
// of these dormant members, so that its cost does not depend on the cluster's size.

// activeRecords caches the records that are not dormant.
type activeRecords struct {
	records []*record // sorted by name; may include records that have become dormant
	// The following fields summarize the dormant records of live members.
	dormantAlive int
	dormantLevel int // the lowest protocol level

	// The roster's relays and gateways when the cache was built. This node wants links to them.
	relays   []string
	gateways []gateways.Gateway
	// spareRelays holds the dormant records that rank highest as relays for this node. It is
	// nil until relayRecords needs it.
	spareRelays []*record

	// stale must be set when a record is added or deleted, or may stop being dormant.
	stale bool
}

// dormant reports whether rec needs no dial, timer or route.
func (r *roster) dormant(rec *record) bool {
	m := &rec.member
	settled := (m.Status == StatusAlive || m.Status == StatusLeft) && rec.suspectUntil.IsZero() && !rec.orphan()
	linkless := rec.link == nil && rec.linklessSince.IsZero() && !rec.unlinked
	pending := rec.joinOnce || rec.futureInc != 0 || m.reportsIsolation || rec.claimDialsLeft != 0
	direct := len(m.relays) == 0 && rec.path.Idle() && !r.search.IsBlocked(m.Name)
	return settled && linkless && !pending && direct && !r.wants(m.Name)
}

// activeRecords returns the records that may need work, sorted by name.
func (r *roster) activeRecords() []*record {
	sameName := func(a, b gateways.Gateway) bool { return a.Name == b.Name }
	if !r.active.stale && slices.Equal(r.active.relays, r.relays.Wanted()) && slices.EqualFunc(r.active.gateways, r.search.Gateways(), sameName) {
		return r.active.records
	}
	a := activeRecords{dormantLevel: math.MaxInt, relays: slices.Clone(r.relays.Wanted()), gateways: slices.Clone(r.search.Gateways())}
	for _, rec := range r.order {
		switch m := &rec.member; {
		case !r.dormant(rec):
			a.records = append(a.records, rec)
		case m.Status == StatusAlive:
			a.dormantAlive++
			if m.Inc != 0 && !rec.left() {
				a.dormantLevel = min(a.dormantLevel, m.Level)
			}
		}
	}
	r.active = a
	return a.records
}

// relayRecords returns the records among which this node chooses its relays.
func (r *roster) relayRecords() []*record {
	active := r.activeRecords()
	if r.active.spareRelays == nil {
		dormant := slices.DeleteFunc(slices.Clone(r.order), func(rec *record) bool {
			_, isActive := slices.BinarySearchFunc(active, rec.member.Name, compareName)
			return isActive
		})
		r.active.spareRelays = make([]*record, 0, relays.Max)
		for _, name := range overlay.Relays(r.self.name, r.relayCandidates(dormant), relays.Max) {
			r.active.spareRelays = append(r.active.spareRelays, r.records[name])
		}
	}
	return slices.Concat(active, r.active.spareRelays)
}

// noteChange records that the member list has changed.
func (r *roster) noteChange() {
	r.version++
	r.active.stale = true
}
