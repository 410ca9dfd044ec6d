package keyspace

import (
	"cmp"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

// A QuotaSuccessor takes over the quota that earlier incarnations of this node have in a keyspace's bounded counters.
type QuotaSuccessor struct{ Keyspace *Keyspace }

// HasCounters reports whether the keyspace contains a bounded counter.
func (s QuotaSuccessor) HasCounters() bool {
	k := s.Keyspace
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.bounded.Len() > 0
}

// Due reports whether there is a counter that Inherit has yet to check.
func (s QuotaSuccessor) Due() bool {
	k := s.Keyspace
	k.mu.Lock()
	defer k.mu.Unlock()
	return cmp.Or(k.inheritable, &k.bounded).Len() > 0
}

// Inherit takes over the quota of the earlier incarnations, under the conditions of
// [crdt.Draft.BoundedInherit]. A peer's transfer to one of them can arrive at any time, so call it
// periodically, with the same incarnations. Each later call checks only the counters that peers have changed.
func (s QuotaSuccessor) Inherit(now time.Time, earlier []crdt.Inc) {
	k := s.Keyspace
	k.drive(now, func() {
		due := cmp.Or(k.inheritable, &k.bounded)
		k.inheritable = new(shrink.Map[string, struct{}])
		for _, key := range slices.Sorted(shrink.Keys(due)) {
			for _, from := range earlier {
				s.inheritOne(now, key, from)
			}
		}
	})
}

// inheritOne takes over the quota of one incarnation in one counter. The caller must hold the keyspace's mu.
func (s QuotaSuccessor) inheritOne(now time.Time, key string, from crdt.Inc) {
	k := s.Keyspace
	n := crdt.BoundedRights(k.index.Ascend(key, ""), from)
	if n == 0 {
		return
	}
	_, _, err := k.rep.Update(now, k.env.Clock.Now(now), k.lifetimes.visible, func(d *crdt.Draft) error { return d.BoundedInherit(key, from, n) })
	if err != nil {
		k.env.Logger.Warn("cannot take over the bounded counter quota that this node had before its restart", "keyspace", k.name, "quota", n, "err", err)
	}
}
