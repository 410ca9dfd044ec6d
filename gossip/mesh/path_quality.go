package mesh

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
)

// A Path describes the network between this node and a member: the round-trip time, when the
// last datagram arrived, and the faults that this node has noticed.
type Path = paths.Quality

// Path returns the path to the named member, or the zero Path if the member is unknown.
func (m *Mesh) Path(name string) Path {
	m.mu.Lock()
	defer m.mu.Unlock()
	if rec := m.roster.records[name]; rec != nil {
		return m.pathTo(time.Now(), rec)
	}
	return Path{}
}

// ImpairedPaths returns the paths that have a fault, by member name, or nil if there is none.
// Its cost does not grow with the number of healthy members.
func (m *Mesh) ImpairedPaths() (impaired map[string]Path) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for _, rec := range m.roster.activeRecords() {
		if p := m.pathTo(now, rec); p.Impaired() {
			if impaired == nil {
				impaired = make(map[string]Path)
			}
			impaired[rec.member.Name] = p
		}
	}
	return impaired
}

// pathTo returns the path to rec's member. m.mu must be held.
func (m *Mesh) pathTo(now time.Time, rec *record) Path {
	p := rec.path.Quality(now, m.pathFacts(now, rec), m.roster.udp)
	p.NoUDP = p.NoUDP && m.transport.udp != nil
	return p
}

// impairedBy returns the sorted names of the members whose path has the given fault.
func (m *Mesh) impairedBy(fault func(Path) bool) (names []string) {
	for name, p := range m.ImpairedPaths() {
		if fault(p) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Unreliable returns the sorted names of the wanted members that SWIM reports as alive, but
// to which this node has no working link: dials fail, or connections hang.
func (m *Mesh) Unreliable() []string { return m.impairedBy(func(p Path) bool { return p.Unreliable }) }

// Stalling returns the sorted names of the live peers whose connections repeatedly open
// and then hang. The usual cause is an MTU black hole, a network path that silently
// drops large packets.
func (m *Mesh) Stalling() []string { return m.impairedBy(func(p Path) bool { return p.Stalling }) }

// Silent returns the sorted names of the linked peers that this node could not dial at
// their advertised addresses. It omits peers that are behind NAT and have relays.
func (m *Mesh) Silent() []string { return m.impairedBy(func(p Path) bool { return p.NoDialOut }) }

// NotReachedBy returns the sorted names of the linked peers that could not dial this
// node at its advertised address. It returns nil if this node is behind NAT and has
// relays, because the failures are then expected.
func (m *Mesh) NotReachedBy() []string { return m.impairedBy(func(p Path) bool { return p.NoDialIn }) }

// WithoutUDP returns the sorted names of the members that this node reaches over TCP
// but not UDP. The usual causes are a firewall, or acks that go to a wrong advertised
// address.
func (m *Mesh) WithoutUDP() []string { return m.impairedBy(func(p Path) bool { return p.NoUDP }) }

// Heard returns, by member name, the time since the last datagram arrived from that
// member's advertised address. It omits members that have sent none recently.
func (m *Mesh) Heard() map[string]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, silence := time.Now(), make(map[string]time.Duration)
	for _, rec := range m.roster.order {
		if heard := m.pathTo(now, rec).Heard; !heard.IsZero() && rec.member.Status.listed() {
			silence[rec.member.Name] = now.Sub(heard)
		}
	}
	return silence
}
