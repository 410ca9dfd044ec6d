package keyspace

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

// TransferQuota gives this process's quota in all bounded counters to a live peer, if
// there is one, and returns the number of counters affected. Quota is a process's share
// of the amount that may be subtracted from a counter. No other node can use it after the
// process has exited, so a node calls TransferQuota before shutting down.
func (k *Keyspace) TransferQuota(now time.Time) (counters int) {
	k.drive(now, func() {
		peers := k.rep.Neighbours()
		if i := slices.IndexFunc(peers, func(inc crdt.Inc) bool { return k.env.Owners.Get(inc).State == crdt.OwnerAlive }); i >= 0 {
			counters = k.moveQuota(now, peers[i])
		}
	})
	return counters
}

// moveQuota transfers all of the current incarnation's bounded counter quota to the
// given incarnation, and returns the number of counters affected. The caller must hold
// k.mu.
func (k *Keyspace) moveQuota(now time.Time, to crdt.Inc) (counters int) {
	for _, key := range slices.Sorted(shrink.Keys(&k.bounded)) {
		n := crdt.BoundedRights(k.index.Ascend(key, ""), k.rep.Replica().Inc())
		if n == 0 {
			continue
		}
		_, _, err := k.rep.Update(now, k.env.Clock.Now(now), k.lifetimes.visible, func(d *crdt.Draft) error { return d.BoundedTransfer(key, to, n) })
		if err != nil {
			k.env.Logger.Warn("cannot transfer bounded counter quota; this node's share of the counter is unusable until the node inherits it under its next writer ID", "keyspace", k.name, "rights", n, "err", err)
			continue
		}
		counters++
	}
	return counters
}

// trackBounded updates the set of keys that hold bounded counters.
func (k *Keyspace) trackBounded(added, removed []*crdt.Cell) {
	for _, c := range added {
		if c.Kind != crdt.KindBounded {
			continue
		}
		k.bounded.Set(c.Key, struct{}{})
		k.succession.note(c.Key)
	}
	for _, c := range removed {
		switch {
		case c.Kind != crdt.KindBounded:
		case k.index.Top(c.Key) == nil:
			k.bounded.Delete(c.Key)
			k.succession.due.Delete(c.Key)
		default: // the removal may have uncovered a counter that was created concurrently
			k.succession.note(c.Key)
		}
	}
}
