package incarnation

import (
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// orphanCheckInterval is how often a node checks for incarnations that have written
// data but never appeared in the member list; see [orphans].
const orphanCheckInterval = time.Minute

// orphans tracks the incarnations (runs of nodes) that have written to a local keyspace
// but have never appeared in this node's member list. Nothing else would close such an
// incarnation, so its ephemeral keys would stay forever and it would block garbage
// collection. Each orphan is therefore closed after ReapAfter. If its node was only
// partitioned, the node rejoins like a member that was reaped.
//
// This is a fallback: [absences] handles the incarnations that are in the member
// directory. An orphans map is not safe for concurrent use.
type orphans map[crdt.Inc]time.Time // when each was first seen

// step updates o so that it tracks exactly the incarnations in the set unknown. It
// returns, in sorted order, those that have been orphans for at least the given
// timeout.
func (o orphans) step(now time.Time, unknown map[crdt.Inc]bool, timeout time.Duration) (expired []crdt.Inc) {
	maps.DeleteFunc(o, func(inc crdt.Inc, _ time.Time) bool { return !unknown[inc] })
	for inc := range unknown {
		since, known := o[inc]
		switch {
		case !known:
			o[inc] = now
		case now.Sub(since) >= timeout:
			expired = append(expired, inc)
		}
	}
	slices.Sort(expired)
	return expired
}

// closeOrphans marks an incarnation (one run of a node) as permanently ended if it has
// written data, but has been missing from the member list for ReapAfter.
func (s *Sealer) closeOrphans(now time.Time, o orphans) {
	unknown := make(map[crdt.Inc]bool)
	for _, ks := range s.cfg.Replicas.Keyspaces() {
		for _, inc := range ks.Unclosed() {
			if !s.cfg.Env.Owners.Has(inc) {
				unknown[inc] = true
			} else if s.cfg.Env.Owners.Get(inc).State == crdt.OwnerClosed {
				ks.CloseInc(now, inc) // its first write to this keyspace arrived after it had been closed
			}
		}
	}
	for _, inc := range o.step(now, unknown, s.cfg.ReapAfter) {
		s.cfg.Logger.Info("closed an incarnation (one run of a node) that never appeared in the member list: it wrote data, but is now treated as permanently gone", "inc", inc.String())
		s.cfg.Incarnations.Close(now, inc, inc.String())
	}
}
