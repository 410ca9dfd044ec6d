package keyspace

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// AnnotationLevel is the protocol level from which members understand expiry cells,
// increments and crdt.FlagHidesOlder.
const AnnotationLevel = protocol.Annotations

// Annotated reports whether the replica has held an expiry cell or an increment since it
// was opened. Members that run version 0.2 or earlier cannot replicate such a keyspace.
func (k *Keyspace) Annotated() bool { return k.annotated.Load() }

// canAnnotate reports whether every member understands annotations. It must be called
// without k.mu.
func (k *Keyspace) canAnnotate(now time.Time) bool {
	// A replica that holds annotations need not ask. That matters after a restart, while
	// the node has not heard from all members and so cannot tell their level.
	return k.annotated.Load() || k.level.atLeast(AnnotationLevel, now)
}

// annotates reports whether a change writes an annotation.
func annotates(c *client.Change) bool {
	return c.Verb == client.VerbExpire || c.Verb == client.VerbPersist || c.Verb == client.VerbIncrement
}

// checkLevel rejects changes that some member would not understand. The result
// hideSiblings says whether the changes may use crdt.FlagHidesOlder.
func (k *Keyspace) checkLevel(changes []client.Change, now time.Time) (hideSiblings bool, err error) {
	for i := range changes {
		c := &changes[i]
		switch {
		case !annotates(c) && !c.HideSiblings:
		case k.canAnnotate(now):
			return true, nil
		case annotates(c):
			return false, fmt.Errorf("%w: %v needs meshkv 0.3 or later on every member; upgrade those that 'meshkv status' names, or retry if this node has just joined", client.ErrNotUpgraded, c.Verb)
		}
	}
	return false, nil
}

// hideExpired publishes the expiry of the cells whose time has come. If the wall clock has gone
// backwards, it also shows the cells that expired too early. The caller must hold k.mu.
func (k *Keyspace) hideExpired(nowMs int64) {
	// A delayed tick brings an older time than a read has seen, so consult the clock too.
	if limit := k.lastExpiryMs - clockStep.Milliseconds(); nowMs < limit && k.env.now().UnixMilli() < limit {
		k.lastExpiryMs = nowMs
		for _, c := range k.lifetimes.rewind(nowMs) {
			k.reevaluate(c, nowMs)
		}
	}
	k.lastExpiryMs = max(k.lastExpiryMs, nowMs)
	for _, c := range k.lifetimes.takeExpired(nowMs) {
		k.reevaluate(c, k.lastExpiryMs)
	}
}

// catchUpExpiry returns the current time, after making the versions and lengths of all keys
// exact for that time. Otherwise they would lag until the next tick. The caller must hold k.mu.
func (k *Keyspace) catchUpExpiry() (nowMs int64) {
	k.nowMs = k.env.now().UnixMilli()
	k.hideExpired(k.nowMs)
	return k.nowMs
}

// trimExpired removes the expired cells of a large key ahead of a write. A write that
// creates the key again removes them itself, but one op can remove only crdt.MaxRemoves
// cells. The caller must hold k.mu.
func (k *Keyspace) trimExpired(key string, now time.Time) {
	if k.index.Family(key).Len() < crdt.MaxRemoves/2 || k.frozen() {
		return
	}
	res, nowMs := k.resolutions.get(key), now.UnixMilli()
	expired := func(c *crdt.Cell) bool {
		deadline := res.Deadline(c)
		return deadline != 0 && deadline <= nowMs
	}
	if newest := k.newestValue(key); newest == nil || !expired(newest) {
		return
	}
	var dots []crdt.Dot
	for c := range k.index.Ascend(key, "") {
		if c.Kind != crdt.KindExpiry && expired(c) {
			dots = append(dots, c.Dot)
		}
	}
	slices.SortFunc(dots, crdt.Dot.Compare)
	k.remove(now, dots)
}

// putAnnotated is the part of Put for a key with annotations, which the put removes. The
// caller must hold k.mu.
func (k *Keyspace) putAnnotated(now time.Time, w *crdt.Write) (crdt.Dot, error) {
	k.trimExpired(w.Key, now)
	dot, _, err := k.rep.Update(now, w.HLC, k.lifetimes.visible, func(d *crdt.Draft) error {
		d.SetTime(now.UnixMilli())
		if err := d.Put(w.Key, w.Value, crdt.Lifetime{Flags: w.Flags, Expires: w.Expires}); err != nil {
			return err
		}
		return k.checkLimits(now, k.growthOfBatch(d))
	})
	return dot, err
}

// timeOf converts a deadline in Unix milliseconds. It returns the zero time for 0.
func timeOf(deadline int64) time.Time {
	if deadline == 0 {
		return time.Time{}
	}
	return time.UnixMilli(deadline)
}

// ownExpiry returns when an element or field expires by a TTL of its own, as opposed to
// that of its key. It returns the zero time if there is no such TTL.
func ownExpiry(c *crdt.Cell) time.Time {
	if c.Flags&crdt.FlagKeyTTL != 0 {
		return time.Time{}
	}
	return timeOf(c.Expires)
}

// expire hides the cells that have expired, and garbage-collects those that expired
// more than collectAfter ago. alone means that the keyspace has no other member.
//
// If the wall clock is ahead, cells are hidden on this node until it is corrected, but are not
// collected. If it jumps ahead, collection is not yet due by the monotonic clock.
// If it was ahead when a cell of another process arrived, the clocks of the peers disagree.
func (k *Keyspace) expire(now time.Time, alone bool) {
	nowMs := now.UnixMilli()
	k.hideExpired(nowMs)
	collect := k.lifetimes.takeGarbage(nowMs, now.Sub(k.opened).Milliseconds())
	if len(collect) == 0 {
		return
	}
	chosen, peerMs := k.Chosen(), latestPeerTime(k.rep.Links(), now)
	var dots []crdt.Dot
	for _, c := range collect {
		again := true // if another node must remove c, check later that it has
		confirmed := alone || c.Expires <= peerMs
		copied := c.Flags&crdt.FlagKeyTTL != 0 // another clock may have set the deadline
		if k.collects(c, chosen && confirmed) && (confirmed || !copied) {
			var garbage []crdt.Dot
			garbage, again = k.garbageOf(c)
			dots = append(dots, garbage...)
		}
		if again {
			k.lifetimes.retryCollect(c, nowMs+collectAfter.Milliseconds())
		}
	}
	slices.SortFunc(dots, crdt.Dot.Compare)
	k.remove(now, slices.Compact(dots))
}

// soleMember reports whether a keyspace is known to have no member besides this node. It must be
// called without the keyspace's mutex.
func (e *Env) soleMember(name string) bool {
	if e.Members == nil {
		return true
	}
	names, known := e.Members(name)
	return known && len(names) <= 1
}

// latestPeerTime returns the time on the linked peer's clock that is furthest ahead, in Unix
// milliseconds, or 0 if there is no such peer.
func latestPeerTime(links []gossip.LinkStats, now time.Time) (ms int64) {
	for _, l := range links {
		if l.Heard {
			ms = max(ms, now.Add(l.ClockOffset).UnixMilli())
		}
	}
	return ms
}
