package keyspace

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/model/provenance"
)

// A contentsWatch implements the watch option Contents. It streams a point-in-time
// snapshot of all keys, as batches of changes that would recreate the keys. The cursors of its events
// carry the keys' provenance, which only a backup reads.
//
// Writes continue while it runs. A cell that they overwrite stays in memory until the watch
// has ended. The watch uses one goroutine, and so leaves the other cores to the writers.
type contentsWatch struct {
	closed atomic.Bool

	// Owned by the goroutine that calls Next.
	scan       *reconcile.KeyScan // nil after the last key
	recorder   *provenance.Recorder
	keyEncoder                // has the changes of the current key
	batched    int            // how many of those changes have been added to batch
	batch      client.Portion // the batch of changes for the next event
	value      []byte         // reusable buffer for the event's value
	ended      bool           // the final synced event has been sent
}

// newContentsWatch takes the snapshot. The caller must hold k.mu.
func (k *Keyspace) newContentsWatch(now time.Time) client.Watch {
	nowMs := now.UnixMilli()
	visible := func(res *crdt.Resolution, c *crdt.Cell) bool { return k.visibleIn(res, c, nowMs) }
	r := k.rep.Replica()
	recorder := provenance.NewRecorder(k.tokens.generation, r.Clock().Clone(), r.Pending(), visible)
	return &contentsWatch{keyEncoder: keyEncoder{visible: visible}, scan: k.rep.ScanKeys(), recorder: recorder}
}

// Next implements client.Watch.
func (w *contentsWatch) Next(ctx context.Context) (client.Event, error) {
	for {
		switch {
		case w.closed.Load():
			w.scan, w.changes = nil, nil
			return client.Event{}, client.ErrClosed
		case ctx.Err() != nil:
			return client.Event{}, ctx.Err()
		}
		for ; w.batched < len(w.changes); w.batched++ {
			if !w.batch.Add(w.changes[w.batched]) {
				return w.event(), nil
			}
		}
		switch {
		case w.scan != nil:
			if err := w.nextKey(); err != nil {
				return client.Event{}, err
			}
		case !w.batch.Empty():
			return w.event(), nil
		case !w.ended:
			w.ended = true
			return client.Event{Type: client.EventSynced, Cursor: client.Cursor(w.recorder.Finish())}, nil
		default:
			<-ctx.Done() // no events follow the synced event
		}
	}
}

// nextKey replaces w.changes with the changes of the next key, or ends the scan.
func (w *contentsWatch) nextKey() error {
	w.changes, w.batched = w.changes[:0], 0
	cells := w.scan.Next()
	if len(cells) == 0 {
		w.scan = nil
		return nil
	}
	w.recorder.AddKey(cells)
	key := cells[0].Key // appendChanges overwrites cells
	if _, _, err := w.appendChanges(cells); err != nil {
		return editError(fmt.Errorf("read key %q for a snapshot: %w", key, err))
	}
	return nil
}

// event returns an event that carries the current batch. It reuses the value buffer,
// because allocating one per event would cause more garbage collections, which slow
// down writers.
func (w *contentsWatch) event() client.Event {
	w.value = w.batch.AppendTo(w.value[:0])
	return client.Event{Type: client.EventPut, Entry: client.Entry{Value: w.value}, Cursor: client.Cursor(w.recorder.Take())}
}

// Close implements client.Watch.
func (w *contentsWatch) Close() error {
	w.closed.Store(true)
	return nil
}

// A keyEncoder converts the cells of a key to changes.
type keyEncoder struct {
	visible func(*crdt.Resolution, *crdt.Cell) bool
	changes []client.Change
}

// appendChanges takes the cells of one key, and appends to w.changes the changes that
// would recreate the key's visible value and its expiry. If the key has concurrent
// values, only the newest is kept. It returns the newest visible cell, which may be nil,
// and the key's expiry.
func (w *keyEncoder) appendChanges(cells []*crdt.Cell) (shown *crdt.Cell, expires time.Time, err error) {
	res := crdt.ResolveCells(cells)
	visible := cells[:0] // filter in place; the slice is not shared
	for _, c := range cells {
		if !w.visible(res, c) {
			continue
		}
		if visible = append(visible, c); shown == nil || c.Compare(shown) > 0 {
			shown = c
		}
	}
	if shown == nil {
		return nil, expires, nil
	}
	expires = timeOf(res.KeyDeadline(shown))
	if shown.Kind == crdt.KindRegister {
		w.changes = append(w.changes, client.Change{Verb: client.VerbPut, Key: shown.Key, Value: shown.Value, Ephemeral: shown.Ephemeral(), Expires: expires})
		return shown, expires, nil
	}
	err = w.appendTyped(res, shown, visible)
	if !expires.IsZero() {
		w.changes = append(w.changes, client.Change{Verb: client.VerbExpire, Key: shown.Key, Expires: expires})
	}
	return shown, expires, err
}

// appendTyped is the part of appendChanges for a key that is not a register. shown is
// the newest of its visible cells.
func (w *keyEncoder) appendTyped(res *crdt.Resolution, shown *crdt.Cell, visible []*crdt.Cell) error {
	add := func(verb client.Verb, c *crdt.Cell, value []byte, path []string) {
		w.changes = append(w.changes, client.Change{Verb: verb, Key: c.Key, Path: path, Value: value, Ephemeral: c.Ephemeral(), Expires: ownExpiry(c)})
	}
	visible = slices.DeleteFunc(visible, func(c *crdt.Cell) bool { return c.Kind != shown.Kind })
	all := slices.Values(visible)
	one := client.Change{Key: shown.Key}
	var err error
	switch shown.Kind {
	case crdt.KindSet:
		for c := range crdt.Elements(all) {
			add(client.VerbSetAdd, c, nil, []string{c.Path})
		}
		return nil
	case crdt.KindMap:
		for c := range crdt.Fields(all) {
			add(client.VerbMapPut, c, c.Value, crdt.FieldsOf(c.Path))
		}
		return nil
	case crdt.KindLog:
		if n := crdt.CapOf(all); n != crdt.MaxLogCap {
			one.Verb, one.N = client.VerbLogCap, int64(n)
			w.changes = append(w.changes, one)
		}
		for _, c := range crdt.LogEntries(all) {
			add(client.VerbLogAppend, c, c.Value, nil)
		}
		return nil
	case crdt.KindCounter:
		one.Verb = client.VerbCounterAdd
		one.N, err = res.CounterValue(all, func(c *crdt.Cell) bool { return w.visible(res, c) })
	case crdt.KindFlag, crdt.KindInverseFlag:
		one.Verb = client.FlagVerb(shown.Kind == crdt.KindInverseFlag, crdt.FlagValue(all, shown.Kind))
	case crdt.KindBounded:
		b, ok, berr := crdt.BoundedValue(all)
		if !ok && berr == nil {
			return nil // the counter was deleted; only cells from a concurrent update remain
		}
		one.Verb, one.N, one.Bound, err = client.VerbBoundedCreate, b.Value, b.Bound, berr
	}
	w.changes = append(w.changes, one)
	return err
}

// ownerState returns the liveness of the incarnation that wrote c. It returns
// OwnerAlive if c is not ephemeral.
func (k *Keyspace) ownerState(c *crdt.Cell) crdt.OwnerState {
	if !c.Ephemeral() {
		return crdt.OwnerAlive
	}
	return k.env.Owners.Get(c.Dot.Inc).State
}
