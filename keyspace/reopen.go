package keyspace

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// Damaged reports whether this replica has lost a cell that it had acknowledged,
// through a bug or faulty memory; see [gossip.Replicator.Damaged]. Anti-entropy is
// disabled on a damaged replica. If other nodes have the keyspace, call Reopen to
// rebuild it from them.
func (k *Keyspace) Damaged() bool { return locked(k, (*gossip.Replicator).Damaged) }

// Reopen replaces a damaged replica, both in memory and in the store. It closes the
// keyspace like Drop, and returns a new replica with the given id. The new replica
// keeps the remaining cells and continues the sequence numbers, but its clock (the
// record of which writes it has seen) is empty.
//
// With an empty clock, anti-entropy checks every cell against the peers. Cells that
// peers deleted are dropped, cells that only this node has are sent to peers, and lost
// cells are restored. Local deletes that no peer has received are undone.
//
// The keyspace must have other replicas, and the caller must link those peers to the
// new replica.
func (k *Keyspace) Reopen(now time.Time, id string) (*Keyspace, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.env.rememberLastDot(id, k.rep.Replica())
	return k.replaceWith(now, id, storage.KeyspaceState{Cells: k.rep.Remains(), Clock: crdt.NewClock()}, false)
}

// Touched reports whether this replica has ever seen a write.
func (k *Keyspace) Touched() bool { return len(k.Writers()) > 0 }

// Writers returns the incarnations of which this replica has seen a write, in ascending order.
func (k *Keyspace) Writers() []crdt.Inc {
	k.mu.Lock()
	defer k.mu.Unlock()
	return writersOf(k.rep.Replica().Clock())
}

func writersOf(clock *crdt.Clock) []crdt.Inc {
	return slices.DeleteFunc(clock.Incs(), func(inc crdt.Inc) bool { return clock.Entry(inc).Max() == 0 }) // an entry can exist without any writes, only to mark its incarnation as closed
}

// Advance moves the keyspace's data to a new ID. It closes the keyspace like Drop, and
// returns a new one with the same cells and clock. The id must have the same name and a
// higher generation (see [Open]). The caller must know that no peer has seen any of the
// keyspace's writes.
//
// If nothing was ever written, there is no data to move. Advance then only drops the
// keyspace and returns nil, unless the argument empty asks for a new, empty keyspace.
func (k *Keyspace) Advance(now time.Time, id string, empty bool) (next *Keyspace, err error) {
	return k.AdvanceWriters(now, id, empty, nil)
}

// AdvanceWriters is like Advance, but moves only the writes of the given incarnations, or all
// writes if writers is nil. Peers may have those writes too, provided that they move them to the
// same ID.
func (k *Keyspace) AdvanceWriters(now time.Time, id string, empty bool, writers []crdt.Inc) (next *Keyspace, err error) {
	return k.Undo().advance(now, id, empty, func() []crdt.Inc { return writers }, false)
}

// AdvanceLater is like [Keyspace.AdvanceWriters], but leaves the old replica in the store until the
// caller calls drop, so that what has not moved can be saved first.
func (u Undo) AdvanceLater(now time.Time, id string, empty bool, writers []crdt.Inc) (next *Keyspace, drop func(context.Context) error, err error) {
	next, err = u.advance(now, id, empty, func() []crdt.Inc { return writers }, true)
	return next, u.dropClosed, err
}

// UnsharedWriters returns the writers that must move if a replica that no peer has seen changes its
// generation. It omits past incarnations without cells. A restore may have added those to the
// clock, and in another generation their dots name other writes.
func (u Undo) UnsharedWriters() []crdt.Inc {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.unsharedWriters()
}

// AdvanceUnshared is like [Keyspace.AdvanceWriters] with the result of [Undo.UnsharedWriters].
func (u Undo) AdvanceUnshared(now time.Time, id string, empty bool) (next *Keyspace, err error) {
	return u.advance(now, id, empty, u.unsharedWriters, false)
}

// unsharedWriters never returns nil. The caller must hold k.mu.
func (u Undo) unsharedWriters() []crdt.Inc {
	k := u.k
	r := k.rep.Replica()
	idle := func(inc crdt.Inc) bool { return inc != r.Inc() && !k.index.HasCells(inc) }
	return append([]crdt.Inc{}, slices.DeleteFunc(writersOf(r.Clock()), idle)...)
}

// advance calls selectWriters with k.mu held.
func (u Undo) advance(now time.Time, id string, empty bool, selectWriters func() []crdt.Inc, keepStored bool) (next *Keyspace, err error) {
	k := u.k
	k.mu.Lock()
	defer k.mu.Unlock()
	r, writers := k.rep.Replica(), selectWriters()
	st := storage.KeyspaceState{Cells: k.rep.Remains(), Clock: r.Clock().Clone(), Pending: slices.Clone(r.Pending())}
	moves := func(inc crdt.Inc) bool { return writers == nil || slices.Contains(writers, inc) }
	if writers != nil {
		st.Cells = slices.DeleteFunc(st.Cells, func(c *crdt.Cell) bool { return !moves(c.Dot.Inc) })
		st.Pending = slices.DeleteFunc(st.Pending, func(sp crdt.Span) bool { return !moves(sp.Inc) })
		st.Clock = crdt.NewClock()
		for _, inc := range writers {
			st.Clock.Set(inc, r.Clock().Entry(inc))
		}
	}
	if !empty && len(writersOf(st.Clock))+len(st.Cells) == 0 {
		switch {
		case k.dropped:
			return nil, nil
		case keepStored:
			return nil, k.teardown(nil)
		}
		return nil, k.teardown(k.deleteFromStore)
	}
	if moves(r.Inc()) {
		k.env.rememberLastDot(id, r)
	}
	next, err = k.replaceWith(now, id, st, keepStored)
	if err == nil { // keep existing consistency tokens valid
		next.tokens.replicaID, next.tokens.version = k.tokens.replicaID, k.tokens.version+1
	}
	return next, err
}

// replaceWith closes the keyspace and opens a new one with the given id and state. If keepStored is
// true, the store then has both. The caller must hold k.mu.
func (k *Keyspace) replaceWith(now time.Time, id string, st storage.KeyspaceState, keepStored bool) (*Keyspace, error) {
	if k.dropped {
		return nil, fmt.Errorf("%w: this node no longer holds keyspace %s", client.ErrUnavailable, k.name)
	}
	ch := crdt.Changes{Added: st.Cells, Clock: st.Clock.Incs(), PendingAdded: slices.Collect(st.Pending.All())}
	write := func(w *storage.Writer) (storage.Ticket, error) {
		if keepStored {
			return w.Append(id, &ch, st.Clock)
		}
		return w.Replace(k.id, id, &ch, st.Clock)
	}
	if err := k.teardown(write); err != nil {
		return nil, fmt.Errorf("reopen keyspace %s: %w", k.name, err)
	}
	next := open(id, k.origin, k.env, st, now)
	for _, c := range st.Cells {
		if c.Dot.Inc == next.rep.Replica().Inc() {
			next.ephemerals.add(c)
		}
	}
	return next, nil
}
