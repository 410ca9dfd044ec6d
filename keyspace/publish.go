package keyspace

import (
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/failpoint"
	"github.com/meshkv/meshkv/keyspace/cells"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// aftermath is what is left to do when the mutex is free again.
type aftermath struct {
	ticket storage.Ticket
	closed []crdt.Inc
	driven bool // by a peer or a tick, not by a write
	lost   bool // the writing incarnation must be renewed
	// rejected cells are gone: see Env.Rejected.
	rejected []*crdt.Cell
	acked    bool         // members acknowledged something
	judged   []*crdt.Cell // to be held against the settings
	err      error
}

// settle hands what the replicator changed to the store, the lifetimes and the
// change log. It is called after every call that may change the replica, with
// k.mu held.
func (k *Keyspace) settle(now time.Time) (after aftermath) {
	k.nowMs = now.UnixMilli()
	ch := k.rep.Changes()
	if !ch.Empty() {
		k.surveyed = false
		k.teller.changed()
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
		k.publish(ch, now.UnixMilli())
		k.register(ch, now.UnixMilli())
		k.noteBounded(ch.Added, ch.Removed)
		after.rejected = slices.Clone(ch.Rejected)
		after.judged = k.toJudge(ch.Added)
		ch.Reset()
		k.signal()
	}
	if r := k.rep.Replica(); r.Inc() < r.Clock().Horizon() && !k.rep.Lost() {
		k.rep.CloseInc(r.Inc()) // what it writes would count as known, and dead
	}
	after.lost = k.rep.Lost() && !k.lost
	k.lost = k.rep.Lost()
	k.rep.TakeAcks(func(inc crdt.Inc, rows []gossip.Ack) {
		k.waits.note(inc, rows)
		after.acked = true
	})
	if dots := k.rep.TakeUnsynced(); len(dots) > 0 && k.env.Syncer != nil && !k.diskFailed {
		k.env.Syncer.add(k, dots, k.ticket)
	}
	for _, p := range k.rep.TakeWakes() { // valid only until the next call of rep
		k.env.Waker.Wake(k.id, p)
	}
	return after
}

func (k *Keyspace) finish(after aftermath) {
	if after.driven {
		k.env.Doze.Stir(func() time.Time {
			now := k.env.now()
			return time.Now().Add(k.NextDue(now).Sub(now)) // timers use the system's clock
		})
	} else {
		k.env.Doze.Stir(nil) // a write mostly brings something about, and is not to pay for the question
		if k.env.Writer != nil {
			k.env.Writer.Hurry(after.ticket) // what came from a peer is on other disks as well
		}
	}
	if after.acked {
		k.release()
	}
	if len(after.judged) > 0 {
		k.judge(after.judged)
	}
	if len(after.closed) > 0 {
		k.env.Closed(after.closed)
	}
	if n := len(after.rejected); n > 0 {
		k.rejected.Add(uint64(n))
		k.env.Logger.Warn("values rejected: this node was away for so long that nobody can tell whether they were deleted",
			"keyspace", k.name, "cells", n)
		if k.env.Rejected != nil {
			k.env.Rejected(k.name, after.rejected)
		}
	}
	if after.lost && k.env.Lost != nil {
		k.env.Lost()
	}
}

// register keeps account of what this process bound to itself.
func (k *Keyspace) register(ch *crdt.Changes, nowMs int64) {
	inc := k.rep.Replica().Inc()
	for _, c := range ch.Added {
		if c.Dot.Inc == inc {
			k.mine.add(c)
		}
	}
	for _, c := range ch.Removed {
		k.mine.remove(c, k.local, nowMs)
	}
}

// publish tells the change log what the keys show now. It sorts the cells of ch by key.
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

// publishInOrder is publish for changes that each put the only cell of a key, in the place of the one before if there was one. They
// are told one by one. It reports whether all are of that kind, and does nothing otherwise.
func (k *Keyspace) publishInOrder(ch *crdt.Changes, nowMs int64) bool {
	// No key occurs twice, as only its last cell is in the index. A removed cell of the same key was there before.
	removed := ch.Removed
	for _, c := range ch.Added {
		if !k.index.Alone(c.Key) || k.index.Top(c.Key) != c {
			return false
		}
		if len(removed) > 0 && removed[0].Key == c.Key {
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
		k.publishPlain(c.Key, ch.Added[i:i+1], removed[:n], nowMs)
		removed = removed[n:]
	}
	return true
}

func byKey(a, b *crdt.Cell) int { return strings.Compare(a.Key, b.Key) }

// eachKey calls f for each key of ch, whose cells are sorted by key.
func eachKey(ch *crdt.Changes, f func(key string, added, removed []*crdt.Cell)) {
	added, removed := ch.Added, ch.Removed
	for len(added)+len(removed) > 0 {
		var key string
		if len(removed) == 0 || len(added) > 0 && added[0].Key <= removed[0].Key {
			key = added[0].Key
		} else {
			key = removed[0].Key
		}
		came, went := run(added, key), run(removed, key)
		f(key, added[:came], removed[:went])
		added, removed = added[came:], removed[went:]
	}
}

// run is how many of the first cells are of key.
func run(cells []*crdt.Cell, key string) (n int) {
	for n < len(cells) && cells[n].Key == key {
		n++
	}
	return n
}

// publishKey tells the change log what key shows since these of its cells came and went.
func (k *Keyspace) publishKey(key string, added, removed []*crdt.Cell, nowMs int64) {
	if k.plain(key, added, removed) {
		k.publishPlain(key, added, removed, nowMs)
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
	was := k.summary(before, old.Minus(k.life.veiled[key]))
	for _, c := range added {
		k.life.add(c, nowMs, k.ownerOf(c))
	}
	for _, c := range removed {
		k.life.remove(c)
	}
	next := k.summary(f.Highest(k.life.shown), sum.Minus(k.life.veiled[key]))
	k.tell(key, was, next, before != nil && k.index.ByDot(before.Dot) == nil)
}

// shownBefore is the highest cell that the key of f showed before these came and went.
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
	before := f.Highest(func(c *crdt.Cell) bool { return !isNew(c) && k.life.shown(c) })
	for _, c := range removed {
		if (before == nil || c.Compare(before) > 0) && !isNew(c) && k.life.shown(c) {
			before = c
		}
	}
	return before
}

// plain reports whether key had one cell at most before these came and went, and has one at most. That is the usual case.
func (k *Keyspace) plain(key string, added, removed []*crdt.Cell) bool {
	if len(added) > 1 || len(removed) > 1 {
		return false
	}
	top := k.index.Top(key)
	if len(added) == 0 {
		return top == nil
	}
	return top == added[0] && k.index.Alone(key)
}

// publishPlain is publishKey for a key that is plain.
func (k *Keyspace) publishPlain(key string, added, removed []*crdt.Cell, nowMs int64) {
	var before, next *crdt.Cell
	for _, c := range removed {
		if k.life.shown(c) {
			before = k.summaryOfOne(c)
		}
		k.life.remove(c)
	}
	for _, c := range added {
		k.life.add(c, nowMs, k.ownerOf(c))
		if k.life.shown(c) {
			next = k.summaryOfOne(c)
		}
	}
	k.tell(key, before, next, before != nil)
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

// shownOf is what watches are told that key shows, or nil: a cell, or a summary of cells.
func (k *Keyspace) shownOf(key string) *crdt.Cell {
	top := k.index.Top(key)
	if top == nil || top.Kind == crdt.KindRegister && k.life.shown(top) {
		return top
	}
	return k.summaryOf(k.shownCell(key))
}

// shownCell is the highest cell of key that is shown, or nil.
func (k *Keyspace) shownCell(key string) (shown *crdt.Cell) {
	k.index.Descend(key, func(c *crdt.Cell) bool {
		if k.life.shown(c) {
			shown = c
		}
		return shown == nil
	})
	return shown
}

// darken updates whether key counts as dark, which shows that now.
func (k *Keyspace) darken(key string, shown *crdt.Cell) {
	if shown == nil && k.index.Top(key) != nil {
		k.dark[key] = struct{}{}
	} else if len(k.dark) > 0 {
		delete(k.dark, key)
	}
}

// tell appends to the change log that key shows next now, unless it is what it showed
// before, which may be gone.
func (k *Keyspace) tell(key string, before, next *crdt.Cell, gone bool) {
	k.darken(key, next)
	if before == nil && next == nil || before != nil && next != nil && before.Dot == next.Dot {
		return
	}
	c := feed.Change{Prev: before, Next: next, Mine: k.local, Gone: gone, At: k.nowMs}
	if next == nil {
		if top := k.index.Top(key); top != nil {
			c.Why = k.life.hidden[top.Dot]
		}
	}
	if next != nil && next.Kind != crdt.KindRegister {
		k.told = next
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

// awaitChange is closed at the next change. Called with k.mu held.
func (k *Keyspace) awaitChange() <-chan struct{} {
	if k.changed == nil {
		k.changed = make(chan struct{})
	}
	return k.changed
}
