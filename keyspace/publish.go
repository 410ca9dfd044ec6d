package keyspace

import (
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/keyspace/cells"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// afterUnlock describes the work that publishChanges cannot do under the mutex.
// Keyspace.finish does that work after the mutex is released.
type afterUnlock struct {
	ticket storage.Ticket
	closed []crdt.Inc
	driven bool // the change came from a peer or a tick, not from a local write
	lost   bool // this process must switch to a new writer ID (incarnation)
	// rejected holds the cells that were dropped because this node was offline for too
	// long; see Env.Rejected.
	rejected   []*crdt.Cell
	acked      bool         // new acknowledgements have arrived
	toValidate []*crdt.Cell // remote values to validate against the settings
	err        error
}

// publishChanges passes the replicator's accumulated changes to the store, the expiry
// tracker and the change feed. It must be called, with k.mu held, after every call that
// may change the replica. The caller must then unlock and pass the result to finish.
func (k *Keyspace) publishChanges(now time.Time) (after afterUnlock) {
	k.nowMs = now.UnixMilli()
	if k.dueAt.Load() != 0 { // a load is cheaper than a store
		k.dueAt.Store(0)
	}
	ch := k.rep.Changes()
	if !ch.Empty() {
		k.surveyed, k.proposed = false, 0
		k.tokens.changed()
		if k.undoLog != nil { // before the store, so that no commit has a change that the history lacks
			k.recordUndo(ch)
		}
		clock := k.rep.Replica().Clock()
		if k.env.Writer != nil {
			failpoint.Hit("keyspace.change.before-append")
			after.ticket, after.err = k.env.Writer.Append(k.id, ch, clock)
			failpoint.Hit("keyspace.change.after-append")
			k.ticket = after.ticket
			k.diskFailed = k.diskFailed || after.err != nil
		}
		for _, inc := range ch.Clock {
			if k.origin == 0 && inc != k.rep.Replica().Inc() && clock.Entry(inc).Closed {
				after.closed = append(after.closed, inc)
			}
		}
		if k.rep.Replica().Annotated() && !k.annotated.Load() {
			k.annotated.Store(true)
		}
		k.trackEphemeral(ch, now.UnixMilli()) // before publish reorders the cells
		k.publish(ch, now.UnixMilli())
		k.trackBounded(ch.Added, ch.Removed)
		after.rejected = slices.Clone(ch.Rejected)
		after.toValidate = k.cellsToValidate(ch.Added)
		ch.Reset()
		k.signal()
		k.compactFilled()
	}
	if r := k.rep.Replica(); r.Inc() < r.Clock().Horizon() && !k.rep.Lost() {
		// Peers no longer track writer IDs as old as ours, and would treat our writes
		// as already deleted. Close the ID, which forces a switch to a new one.
		k.rep.CloseInc(r.Inc())
	}
	after.lost = k.rep.Lost() && !k.lost
	k.lost = k.rep.Lost()
	k.rep.TakeAcks(func(inc crdt.Inc, rows []gossip.Ack) {
		k.acks.setAcks(inc, rows)
		after.acked = true
	})
	if dots := k.rep.TakeUnsynced(); len(dots) > 0 && k.env.Syncer != nil && !k.diskFailed {
		k.env.Syncer.add(k, dots, k.ticket)
	}
	for _, p := range k.rep.TakeWakes() { // the slice is valid only until the next call on rep
		k.env.Waker.Wake(k.id, p)
	}
	return after
}

func (k *Keyspace) finish(after afterUnlock) {
	if after.driven {
		k.env.Doze.Notify(func() time.Time {
			now := k.env.now()
			return time.Now().Add(k.NextDue(now).Sub(now)) // timers use the system clock, which may differ from Env.Now
		})
	} else {
		k.env.Doze.Notify(nil) // a write usually causes work soon, so request a tick without computing when it is due
		if k.env.Writer != nil {
			k.env.Writer.Hurry(after.ticket) // flush local writes promptly; writes from peers can wait, because they are also on other disks
		}
	}
	if after.acked {
		k.releaseAcked()
	}
	if len(after.toValidate) > 0 {
		k.countInvalid(after.toValidate)
	}
	if len(after.closed) > 0 {
		k.env.Closed(after.closed)
	}
	if n := len(after.rejected); n > 0 {
		k.rejected.Add(uint64(n))
		k.env.Logger.Warn("dropped values that may have been deleted while this node was offline for a long time; they come from a retired incarnation (a long-ended run of a node), which the cluster no longer tracks",
			"keyspace", k.name, "cells", n)
		if k.env.Rejected != nil {
			k.env.Rejected(k.name, after.rejected)
		}
	}
	if after.lost && k.env.Lost != nil {
		k.env.Lost()
	}
}

// trackEphemeral updates the set of ephemeral cells that this process wrote.
func (k *Keyspace) trackEphemeral(ch *crdt.Changes, nowMs int64) {
	inc := k.rep.Replica().Inc()
	for _, c := range ch.Added {
		if c.Dot.Inc == inc {
			k.ephemerals.add(c)
		}
	}
	for _, run := range ch.Runs {
		if run.Author != "" { // garbage collection has no author
			for _, c := range ch.Removed[run.FirstRemoved:run.EndRemoved] {
				k.ephemerals.remove(c, true, nowMs)
			}
		}
	}
	for _, c := range ch.Removed {
		k.ephemerals.remove(c, k.local, nowMs)
	}
}

// publish appends the new visible value of each changed key to the change feed. It may
// sort the cells of ch by key.
func (k *Keyspace) publish(ch *crdt.Changes, nowMs int64) {
	if key, one := ch.Key(); one {
		k.publishKey(key, ch.Added, ch.Removed, nowMs)
		return
	}
	if !k.causal.Load() && k.publishInOrder(ch, nowMs) {
		return
	}
	slices.SortFunc(ch.Added, byKey)
	slices.SortFunc(ch.Removed, byKey)
	if k.causal.Load() {
		k.publishCausal(ch, nowMs)
		return
	}
	eachKey(ch, func(key string, added, removed []*crdt.Cell) { k.publishKey(key, added, removed, nowMs) })
}

// publishInOrder is the fast path of publish, which avoids sorting. It applies if every
// added cell is the only cell of its key and replaces at most one cell. Otherwise it
// does nothing and returns false.
func (k *Keyspace) publishInOrder(ch *crdt.Changes, nowMs int64) bool {
	// Check that each added cell is its key's only cell. If so, no key was added twice
	// in this change, because the second cell would have replaced the first. A removed
	// cell with the same key must then be the key's previous value.
	// The lookup is by dot, because a lookup by key would be a cache miss for each cell.
	removed := ch.Removed
	for _, c := range ch.Added {
		if !k.index.Alone(c.Key) || k.index.ByDot(c.Dot) != c || c.Annotation() {
			return false
		}
		if len(removed) > 0 && removed[0].Key == c.Key && !removed[0].Annotation() {
			removed = removed[1:]
		}
	}
	if len(removed) > 0 {
		return false
	}
	removed = ch.Removed
	for i, c := range ch.Added {
		n := 0
		if len(removed) > 0 && removed[0].Key == c.Key {
			n = 1
		}
		k.publishSingleCell(c.Key, ch.Added[i:i+1], removed[:n], nowMs)
		removed = removed[n:]
	}
	return true
}

func byKey(a, b *crdt.Cell) int { return strings.Compare(a.Key, b.Key) }

// eachKey calls f once per key with that key's added and removed cells. The cells of ch
// must be sorted by key.
func eachKey(ch *crdt.Changes, f func(key string, added, removed []*crdt.Cell)) {
	added, removed := ch.Added, ch.Removed
	for len(added)+len(removed) > 0 {
		var key string
		if len(removed) == 0 || len(added) > 0 && added[0].Key <= removed[0].Key {
			key = added[0].Key
		} else {
			key = removed[0].Key
		}
		numAdded, numRemoved := countLeading(added, key), countLeading(removed, key)
		f(key, added[:numAdded], removed[:numRemoved])
		added, removed = added[numAdded:], removed[numRemoved:]
	}
}

// countLeading returns the number of cells at the start of cells that belong to key.
func countLeading(cells []*crdt.Cell, key string) (n int) {
	for n < len(cells) && cells[n].Key == key {
		n++
	}
	return n
}

// publishKey publishes the change in key's visible value that results from the added
// and removed cells.
func (k *Keyspace) publishKey(key string, added, removed []*crdt.Cell, nowMs int64) {
	if k.isSingleCell(key, added, removed) {
		k.publishSingleCell(key, added, removed, nowMs)
		return
	}
	f := k.index.Family(key)
	before := k.shownBefore(f, added, removed)
	sum := f.Sum()
	old := sum
	for _, c := range added {
		old = old.Minus(cells.SumOf(c.Dot))
	}
	for _, c := range removed {
		old = old.Plus(cells.SumOf(c.Dot))
	}
	was := k.summary(before, old.Minus(k.lifetimes.hiddenSums.Get(key)))
	for _, c := range added {
		k.lifetimes.add(c, nowMs, k.ownerOf(c))
	}
	for _, c := range removed {
		k.lifetimes.remove(c)
	}
	k.resolve(key, added, nowMs)
	next := k.summary(f.Highest(k.lifetimes.visible), sum.Minus(k.lifetimes.hiddenSums.Get(key)))
	k.emit(key, was, next, before != nil && k.index.ByDot(before.Dot) == nil)
}

// shownBefore returns the cell that reads of a key returned before the given cells were
// added and removed. The argument f holds the key's current cells.
func (k *Keyspace) shownBefore(f cells.Family, added, removed []*crdt.Cell) *crdt.Cell {
	isNew := func(c *crdt.Cell) bool { return slices.Contains(added, c) }
	if len(added) > 16 {
		dots := make(map[crdt.Dot]struct{}, len(added))
		for _, c := range added {
			dots[c.Dot] = struct{}{}
		}
		isNew = func(c *crdt.Cell) bool {
			_, ok := dots[c.Dot]
			return ok
		}
	}
	before := f.Highest(func(c *crdt.Cell) bool { return !isNew(c) && k.lifetimes.visible(c) })
	for _, c := range removed {
		if (before == nil || c.Compare(before) > 0) && !isNew(c) && k.lifetimes.visible(c) {
			before = c
		}
	}
	return before
}

// isSingleCell reports whether key has at most one cell both before and after the given
// change, and that cell is not an annotation. This is the common case.
func (k *Keyspace) isSingleCell(key string, added, removed []*crdt.Cell) bool {
	if len(added) > 1 || len(removed) > 1 || len(removed) == 1 && removed[0].Annotation() {
		return false
	}
	top := k.index.Top(key)
	if len(added) == 0 {
		return top == nil
	}
	return top == added[0] && k.index.Alone(key) && !top.Annotation()
}

// publishSingleCell is the fast path of publishKey for a change that satisfies
// isSingleCell.
func (k *Keyspace) publishSingleCell(key string, added, removed []*crdt.Cell, nowMs int64) {
	var before, next *crdt.Cell
	for _, c := range removed {
		if k.lifetimes.visible(c) {
			before = k.summaryOfOne(c)
		}
		k.lifetimes.remove(c)
	}
	for _, c := range added {
		k.lifetimes.add(c, nowMs, k.ownerOf(c))
		if k.lifetimes.visible(c) {
			next = k.summaryOfOne(c)
		}
	}
	k.emit(key, before, next, before != nil)
}

func (k *Keyspace) ownerOf(c *crdt.Cell) crdt.OwnerState {
	if !c.Ephemeral() {
		return crdt.OwnerAlive
	}
	if k.rep.Replica().Clock().Entry(c.Dot.Inc).Closed {
		return crdt.OwnerClosed
	}
	return k.env.Owners.Get(c.Dot.Inc).State
}

// shownOf returns key's current value as watches see it, or nil if it has none. For a
// type with many cells, such as a set, the result is a synthetic cell that stands for
// the whole key (see summaryOf).
func (k *Keyspace) shownOf(key string) *crdt.Cell {
	top := k.index.Top(key)
	if top == nil || top.Kind == crdt.KindRegister && k.lifetimes.visible(top) {
		return top
	}
	return k.summaryOf(k.shownCell(key))
}

// shownCell returns the newest cell of key that watches consider visible, or nil.
func (k *Keyspace) shownCell(key string) *crdt.Cell {
	return k.index.Family(key).Highest(k.lifetimes.visible)
}

// updateHiddenKey adds key to k.hiddenKeys or removes it. The argument shown is the
// key's visible cell, or nil if it has none.
func (k *Keyspace) updateHiddenKey(key string, shown *crdt.Cell) {
	if shown == nil && k.index.Top(key) != nil {
		k.hiddenKeys.Set(key, struct{}{})
	} else if k.hiddenKeys.Len() > 0 {
		k.hiddenKeys.Delete(key)
	}
}

// emit appends a change of key's visible value to the change feed. The arguments before
// and next are the old and the new visible cell; if they are the same and have the same
// expiry, emit does nothing. The argument gone is true if the old cell was removed from the replica.
func (k *Keyspace) emit(key string, before, next *crdt.Cell, gone bool) {
	k.updateHiddenKey(key, next)
	if before == nil && next == nil || before != nil && next != nil && before.Dot == next.Dot && before.Expires == next.Expires {
		return
	}
	c := feed.Change{Prev: before, Next: next, Mine: k.local, Gone: gone, At: k.nowMs}
	if next == nil {
		c.Why = k.whyHidden(key)
	}
	if next != nil && next.Kind != crdt.KindRegister {
		k.lastSummary = next
	}
	k.feed.Tell(c)
}

// signal wakes the goroutines that wait for a change.
func (k *Keyspace) signal() {
	if k.changed != nil {
		close(k.changed)
		k.changed = nil
	}
}

// awaitChange returns a channel that is closed at the next change. The caller must hold
// k.mu.
func (k *Keyspace) awaitChange() <-chan struct{} {
	if k.changed == nil {
		k.changed = make(chan struct{})
	}
	return k.changed
}
