package keyspace

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// A keyspace in causal order shows nothing before what it was written after (gossip/causal.go). Three things
// keep that true for readers at this node. The replica applies one op at a time, and the feed tells of it before the
// next. A read waits for the end of a change that is being made, because another read may have seen a part of it. The
// changes of one reconciliation are told in the order in which they were written.

// setCausal begins or ends causal order. The caller serialises its calls.
func (k *Keyspace) setCausal(now time.Time, on bool) {
	if k.causal.Load() == on {
		return
	}
	if on {
		k.causal.Store(true)
	}
	k.drive(now, func() { k.rep.SetCausal(now, on) })
	k.causal.Store(on)
}

// whole waits for the end of a change that is being made. Reads look at single cells without a lock, so the first
// cells of a change may be seen before its last ones: a reader that saw them finds all of the change at its next read.
func (k *Keyspace) whole() {
	k.mu.Lock()
	defer k.mu.Unlock()
}

// publishCausal is publish for changes of several keys: those that show something are told by when that was
// written, and then those that do not. A writer's HLC is above all that it has seen, but for clocks that are too far ahead.
func (k *Keyspace) publishCausal(ch *crdt.Changes, nowMs int64) {
	type change struct {
		key            string
		at             crdt.HLC
		added, removed []*crdt.Cell
	}
	var all []change
	eachKey(ch, func(key string, added, removed []*crdt.Cell) {
		c := change{key, math.MaxUint64, added, removed}
		if top := k.index.Top(key); top != nil {
			c.at = top.HLC
		}
		all = append(all, c)
	})
	slices.SortStableFunc(all, func(a, b change) int { return cmp.Compare(a.at, b.at) })
	for _, c := range all {
		k.publishKey(c.key, c.added, c.removed, nowMs)
	}
}
