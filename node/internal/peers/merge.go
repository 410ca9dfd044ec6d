package peers

import (
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// sources holds the inputs of a view. No single source is complete. For example, a restarting
// member briefly has no entry, and a node that has just started knows only the entries on its disk.
type sources struct {
	self      string
	listed    []mesh.Member // sorted by name
	entries   []entry       // sorted by name
	links     map[string]linkFacts
	synced    bool
	placement placement
}

// merge returns the view that follows v. It is the only function that combines the sources.
func (v *View) merge(now time.Time, s sources) *View {
	next := &View{
		All:    make([]*Member, 0, max(len(s.listed), len(v.All))),
		synced: s.synced, placement: s.placement, started: v.started, outdated: make(chan struct{}),
	}
	listed, entries, linked, previous := s.listed, s.entries, slices.Sorted(maps.Keys(s.links)), v.All
	for len(listed)+len(entries)+len(linked) > 0 {
		name := lowestName(listed, entries, linked)
		m := Member{Name: name, Self: name == s.self, Status: mesh.StatusFailed, Unmonitored: true}
		if len(listed) > 0 && listed[0].Name == name {
			m.setVerdict(&listed[0])
			listed = listed[1:]
		}
		n := 0
		for n < len(entries) && entries[n].name == name {
			n++
		}
		m.entries, entries = entries[:n], entries[n:]
		if len(linked) > 0 && linked[0] == name {
			m.link, linked = s.links[name], linked[1:]
		}
		for len(previous) > 0 && previous[0].Name < name {
			previous = previous[1:]
		}
		var old *Member
		if len(previous) > 0 && previous[0].Name == name {
			old = previous[0]
		}
		if exists := !m.Unmonitored || m.registered() || m.link.inc != 0; exists {
			m.derive(now, old)
			next.All = append(next.All, m.intern(old))
		}
	}
	next.Monitored, next.level = next.All, lowestLevel(next.All)
	if unmonitored := func(m *Member) bool { return m.Unmonitored }; slices.ContainsFunc(next.All, unmonitored) {
		next.Monitored = slices.DeleteFunc(slices.Clone(next.All), unmonitored)
	}
	return next
}

// lowestName returns the first name in three sorted lists, which must not all be empty.
func lowestName(listed []mesh.Member, entries []entry, linked []string) string {
	heads := make([]string, 0, 3)
	if len(listed) > 0 {
		heads = append(heads, listed[0].Name)
	}
	if len(entries) > 0 {
		heads = append(heads, entries[0].name)
	}
	if len(linked) > 0 {
		heads = append(heads, linked[0])
	}
	return slices.Min(heads)
}

func (m *Member) setVerdict(listed *mesh.Member) {
	m.Addr, m.APIAddr, m.Zone, m.Roles = listed.Addr, listed.APIAddr, listed.Zone, listed.Roles
	m.Inc, m.Level, m.Secured = crdt.Inc(listed.Inc), listed.Level, listed.Secured
	m.Status, m.Stopped, m.Isolated, m.Unmonitored = listed.Status, listed.Stopped, listed.Isolated, false
}

// derive sets the fields that follow from the member's sources and from old, its previous state,
// which may be nil.
func (m *Member) derive(now time.Time, old *Member) {
	m.Since, m.Record = now, m.latestRecord()
	m.SeenAlive = m.Alive() || old != nil && old.SeenAlive
	if old != nil && old.Alive() == m.Alive() {
		m.Since, m.PreviousSince = old.Since, old.PreviousSince
	} else if old != nil {
		m.PreviousSince = old.Since
	}
	if old != nil && m.Record == nil && m.Belongs() {
		m.Record, m.lastInterest = old.Record, old.lastInterest
	}
	if m.Record != nil {
		m.lastInterest = nil
	} else if m.link.interest != nil {
		m.lastInterest = m.link.interest
	}

	r := m.Record
	if m.Unmonitored && r != nil {
		m.Addr, m.APIAddr, m.Zone, m.Roles, m.Inc = r.Addr, r.API, r.Zone, r.Roles, r.Incarnation()
	}
	switch {
	case m.Unmonitored && m.link.inc != 0:
		m.Level = m.link.level
	case m.Unmonitored:
		m.Level, m.levelUnknown = r.Level, r.Level == 0
	case m.Inc == 0:
		m.levelUnknown = true
	case m.Failed() && r != nil && r.Incarnation() == m.Inc:
		// The mesh assumes the latest level for a member that it has never seen; see Mesh.AddFailed.
		// Records have no level before version 0.3.
		if r.Level > 0 {
			m.Level = r.Level
		} else {
			m.levelUnknown = m.Level == protocol.Latest
		}
	}
}

// latestRecord returns the record of the incarnation that the mesh reports, or else that of the
// latest incarnation. It prefers incarnations that have not ended, and returns nil without entries.
func (m *Member) latestRecord() *Record {
	if len(m.entries) == 0 {
		return nil
	}
	best := m.entries[0]
	for _, e := range m.entries[1:] {
		inc, bestInc := e.record.Incarnation(), best.record.Incarnation()
		if e.closed != best.closed {
			if best.closed {
				best = e
			}
		} else if bestInc != m.Inc && (inc == m.Inc || inc > bestInc) {
			best = e
		}
	}
	return best.record
}

// intern returns old if m equals it, and otherwise a copy of m that shares no list with the sources.
func (m *Member) intern(old *Member) *Member {
	if old != nil && m.sameVerdict(old) && m.sameStatements(old) {
		return old
	}
	changed := *m
	changed.entries = slices.Clone(m.entries)
	return &changed
}

// sameVerdict reports whether m and o agree in what the mesh reports.
func (m *Member) sameVerdict(o *Member) bool {
	sameProcess := m.Inc == o.Inc && m.Level == o.Level && m.Secured == o.Secured
	sameAddresses := m.Addr == o.Addr && m.APIAddr == o.APIAddr
	sameLabels := m.Zone == o.Zone && slices.Equal(m.Roles, o.Roles)
	sameStatus := m.Status == o.Status && m.Stopped == o.Stopped && m.Isolated == o.Isolated && m.Unmonitored == o.Unmonitored
	return sameProcess && sameAddresses && sameLabels && sameStatus
}

// sameStatements reports whether m and o agree in what the member has published and announced.
func (m *Member) sameStatements(o *Member) bool {
	sameEntry := func(a, b entry) bool { return a.record == b.record && a.closed == b.closed }
	published := m.Record == o.Record && slices.EqualFunc(m.entries, o.entries, sameEntry)
	return published && m.link == o.link && m.lastInterest == o.lastInterest
}
