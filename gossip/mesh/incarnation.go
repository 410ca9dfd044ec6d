package mesh

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

// SetInc changes the incarnation, the ID of this run of the process. The new value must
// be greater than the current one, unless the timestamp in the current one is in the
// future.
//
// Peers learn the incarnation only in the handshake, so SetInc closes all links, which
// are then reopened. To peers, this looks like an instant restart. Members without a
// link learn the new incarnation through gossip.
//
// After a signal from [Mesh.Moved], SetInc also switches to the new address.
func (m *Mesh) SetInc(inc uint64) error {
	m.mu.Lock()
	postdated := crdt.Inc(m.roster.self.inc).BirthMs() > m.roster.wall(time.Now()).UnixMilli()
	if inc <= m.roster.self.inc && !postdated {
		m.mu.Unlock()
		return fmt.Errorf("%w: SetInc: the new incarnation (process ID) %016x is not later than the current one, %016x; pass a higher value", ErrConfig, inc, m.roster.self.inc)
	}
	m.me.Inc, m.roster.self.inc = inc, inc
	m.adoptAddress()
	old := make([]*Link, 0, len(m.byName))
	for _, l := range m.byName {
		l.markClosed(ErrLinkClosed) // under the lock, so that no old link is open when a new one is registered
		old = append(old, l)
	}
	m.updateTags()
	m.mu.Unlock()
	for _, l := range old {
		l.Close()
	}
	return nil
}

// updateTags re-encodes this node's serf tags and gossips them. m.mu must be held.
func (m *Mesh) updateTags() {
	tags := m.tags()
	for _, optional := range []string{tagDirect, tagAlternates, tagRelays, tagIsolated} { // New has checked that the other tags fit
		if swim.TagsSize(tags) > swim.MaxTagsSize {
			delete(tags, optional)
		}
	}
	m.swim.SetTags(tags)
}

// tags returns this node's serf tags. m.mu must be held, unless no other goroutine has
// access to the Mesh yet.
func (m *Mesh) tags() map[string]string {
	tags := tagsOf(m.me, m.cfg.Cluster)
	if b := m.roster.cluster.ids; len(b) > 0 {
		tags[tagClusterID] = b[0].String()
	}
	if tag := m.roster.relays.Tag(); tag != "" {
		tags[tagRelays] = tag
	}
	return tags
}
