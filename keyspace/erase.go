package keyspace

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/storage"
)

// maxErasureSpans keeps the record of an erasure within the size limit of a value.
const maxErasureSpans = 4096

// BeginErasure removes the expired cells of key, which would otherwise stay live for a while. It
// returns the dots of all writes that the replica has seen, and those of the key's live cells.
//
// A restore can leave thousands of gaps among the dots of the backup's writers. seen then omits the
// dots between those gaps, which the erasure covers by their age.
func (u Undo) BeginErasure(now time.Time, key string) (seen, live crdt.Dots) {
	k := u.k
	k.drive(now, func() {
		var expired, kept []crdt.Dot
		res := k.resolutions.get(key)
		cells := k.index.ByKey(key)
		for _, c := range cells {
			if !c.Annotation() && res.Visible(c, now.UnixMilli(), crdt.OwnerAlive) != crdt.Shown {
				expired = append(expired, c.Dot)
			} else {
				kept = append(kept, c.Dot)
			}
		}
		slices.SortFunc(expired, crdt.Dot.Compare)
		k.remove(now, expired)
		live = crdt.DotsOf(kept...)
		clock := k.rep.Replica().Clock()
		for _, inc := range clock.Incs() {
			spans := clock.Entry(inc).Dots(inc)
			if len(spans) > 2 && len(seen)+len(spans) > maxErasureSpans {
				spans = crdt.Dots{spans[0], spans[len(spans)-1]}
			}
			seen = append(seen, spans...)
		}
	})
	return seen, live
}

// Lacks reports whether the replica has yet to see one of the dots. If synced is true, it ignores
// the writes of closed incarnations, which may have been lost with their node.
func (u Undo) Lacks(dots crdt.Dots, synced bool) bool {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	clock := u.k.rep.Replica().Clock()
	return slices.ContainsFunc(clock.Missing(dots), func(s crdt.Span) bool {
		return !synced || u.k.env.Owners.Get(s.Inc).State != crdt.OwnerClosed
	})
}

// Forget drops the replica's references to the past values of key, or of all keys if key is empty:
// those in the change feed, in the buffer of recent ops, and in the blocks of the index.
func (u Undo) Forget(now time.Time, key string) {
	k := u.k
	match := func(other string) bool { return key == "" || other == key }
	k.drive(now, func() {
		k.feed.Forget(match)
		k.rep.ForgetRecentOps(func(c *crdt.Cell) bool { return match(c.Key) })
	})
	for n, more := 0, true; more; n++ {
		k.mu.Lock()
		more = !k.dropped && k.index.Purge(n, k.compactBefore(now), k.rep.Relocate)
		k.mu.Unlock()
	}
}

// Writes returns how many writes the replica has seen.
func (u Undo) Writes() (n uint64) {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	for inc, e := range u.k.rep.Replica().Clock().All() {
		for _, s := range e.Dots(inc) {
			n += s.Hi - s.Lo + 1
		}
	}
	return n
}

// DropLater is like [Keyspace.Drop], but leaves the replica in the store until the caller calls
// drop, so that its contents can be saved first. They are in the format of client.Contents. No
// replica with the same ID may be opened again.
func (u Undo) DropLater(now time.Time) (contents client.Watch, drop func(context.Context) error) {
	k := u.k
	k.mu.Lock()
	defer k.mu.Unlock()
	contents = k.newContentsWatch(now)
	_ = k.teardown(nil) // cannot fail
	return contents, u.dropClosed
}

// dropClosed deletes a keyspace that was closed but kept in the store, and waits until that is on disk.
func (u Undo) dropClosed(ctx context.Context) error {
	k := u.k
	var ticket storage.Ticket
	var err error
	if k.env.Writer != nil {
		ticket, err = k.deleteFromStore(k.env.Writer)
	}
	return k.awaitDrop(ctx, ticket, err)
}
