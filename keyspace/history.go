package keyspace

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace/feed"
)

const (
	defaultHistory = 100
	historyChanges = 4096      // changes scanned per acquisition of the mutex
	historyValues  = 256 << 10 // maximum total size of the values in one History
	historyRemoves = 64        // maximum number of removed versions listed in one event
)

// History returns what this node remembers about a key. No history is stored for this
// purpose. It is reconstructed from three sources:
//   - the buffer of recent ops, which has complete ops, but only for a minute;
//   - the change log for watches, which has the key's recent visible values;
//   - the key's live cells, however old.
//
// A write can be missing because its sender merged it into a later write before sending
// it.
func (k *Keyspace) History(ctx context.Context, key string, o *client.HistoryOptions) (client.History, error) {
	if err := client.CheckKey(key); err != nil {
		return client.History{}, err
	}
	limit := optionsOf(o).Limit
	switch {
	case limit < 0:
		return client.History{}, fmt.Errorf("%w: limit must not be negative, got %d", client.ErrBadRequest, limit)
	case limit == 0:
		limit = defaultHistory
	}
	limit = min(limit, client.MaxHistory)
	h := client.History{Keyspace: k.name, Key: key, Node: k.env.Name}
	var t historyBuilder
	k.mu.Lock()
	h.OpsSince = k.rep.RecentSince()
	t.ops = opsOf(key, k.rep.RecentOps(key))
	k.index.Descend(key, func(c *crdt.Cell) bool { // only the newest cells: a set may have very many
		t.cells = append(t.cells, c)
		return len(t.cells) <= limit
	})
	if shown := k.shownOf(key); shown != nil {
		t.shown = shown.Dot
	}
	last := k.feed.Last()
	k.mu.Unlock()
	var err error
	if t.changes, h.Since, err = k.changesOf(ctx, key, last, limit+1); err != nil {
		return client.History{}, err
	}
	h.Events = t.events(k.writerName)
	if len(h.Events) > limit {
		h.Events, h.More = h.Events[:limit], true
	}
	budget := historyValues
	for i := range h.Events {
		if budget -= len(h.Events[i].Value); budget < 0 {
			h.Events[i].Value = nil
		}
	}
	return h, nil
}

// changesOf returns up to limit changes of key from the change log, newest first. It
// searches backward from change number last.
//
// It releases the mutex between pages, so the log may drop old changes during the
// search. The result since is the time from which the search is known to have seen
// every change.
func (k *Keyspace) changesOf(ctx context.Context, key string, last uint64, limit int) (found []feed.Change, since time.Time, err error) {
	for n := last; ; {
		if err := ctx.Err(); err != nil {
			return nil, since, err
		}
		k.mu.Lock()
		oldest := k.feed.Oldest()
		for range historyChanges {
			if n < oldest || len(found) == limit {
				since = k.logSince()
				k.mu.Unlock()
				return found, since, nil
			}
			// Use only changes of plain values. For other types, the log holds a
			// summary of the whole key, which does not identify individual writes.
			if c, ok := k.feed.At(n); ok && c.Key() == key && c.Register() && !expiryOnly(c) {
				found = append(found, c)
			}
			n--
		}
		k.mu.Unlock()
	}
}

// expiryOnly reports whether c changed only the expiry of a value. The expiry cell has
// an event of its own.
func expiryOnly(c feed.Change) bool {
	return c.Prev != nil && c.Next != nil && c.Prev.Dot == c.Next.Dot
}

// logSince returns the time since which the change log is complete. The caller must
// hold k.mu.
func (k *Keyspace) logSince() time.Time {
	if oldest := k.feed.Oldest(); oldest > 1 {
		c, _ := k.feed.At(oldest)
		return time.UnixMilli(c.At)
	}
	return time.UnixMilli(k.opened.UnixMilli())
}

// A historyBuilder merges the sources of one key's history into events. It performs no
// I/O and is not safe for concurrent use.
type historyBuilder struct {
	ops     []gossip.RecentOp // newest first
	changes []feed.Change     // newest first
	cells   []*crdt.Cell      // the key's live cells
	shown   crdt.Dot          // the cell that reads return; zero if there is none

	dots []crdt.Dot // sorted dots of all cells that the key is known to have had
}

// opsOf splits each batch in ops into ops that concern only key, and returns the other
// ops unchanged.
//
// Each of the batch's cells for key becomes an op of its own, and the first of these
// ops carries the batch's removals. A batch that writes no cell of key may still have
// removed some, so it becomes an op with only the removals.
func opsOf(key string, ops []gossip.RecentOp) (out []gossip.RecentOp) {
	for _, r := range ops {
		op := r.Op
		if op.Key != "" || op.Cell == nil {
			out = append(out, r)
			continue
		}
		removes, own := op.Removes, false
		for _, c := range append([]*crdt.Cell{op.Cell}, op.More...) {
			if c.Key == key {
				out = append(out, gossip.RecentOp{Op: &crdt.Op{Dot: c.Dot, Cell: c, Removes: removes, HLC: op.HLC}, At: r.At})
				removes, own = nil, true
			}
		}
		if !own {
			out = append(out, gossip.RecentOp{Op: &crdt.Op{Dot: op.Dot, Removes: removes, HLC: op.HLC}, At: r.At})
		}
	}
	return out
}

// collect fills t.dots from all three sources.
func (t *historyBuilder) collect() {
	for _, c := range t.changes {
		for _, cell := range []*crdt.Cell{c.Prev, c.Next} {
			if cell != nil {
				t.dots = append(t.dots, cell.Dot)
			}
		}
	}
	for _, c := range t.cells {
		t.dots = append(t.dots, c.Dot)
	}
	for _, r := range t.ops {
		if r.Op.Cell != nil {
			t.dots = append(t.dots, r.Op.Dot)
		}
	}
	slices.SortFunc(t.dots, crdt.Dot.Compare)
	t.dots = slices.Compact(t.dots)
}

// events returns the history, newest first. The function name maps an incarnation to
// the name of its node.
func (t *historyBuilder) events(name func(crdt.Inc) string) (events []client.HistoryEvent) {
	t.collect()
	emitted := make(map[crdt.Dot]bool) // ops and cells that already have an event
	known := make(map[crdt.Dot]bool)   // cells that appeared in earlier changes
	for i := len(t.changes) - 1; i >= 0; i-- {
		events = append(events, t.change(&t.changes[i], emitted, known, name))
	}
	slices.Reverse(events)
	for _, r := range t.ops {
		if e := t.opEvent(r, name); !emitted[r.Op.Dot] && (r.Op.Cell != nil || len(e.Removes) > 0) {
			emitted[r.Op.Dot] = true
			events = append(events, e)
		}
	}
	for _, c := range t.cells {
		if !emitted[c.Dot] {
			e := putEvent(c, name)
			e.Shown = c.Dot == t.shown
			events = append(events, e)
		}
	}
	slices.SortStableFunc(events, func(a, b client.HistoryEvent) int {
		if c := b.Arrived.Compare(a.Arrived); c != 0 || !a.Arrived.IsZero() {
			return c
		}
		return b.Modified.Compare(a.Modified)
	})
	return events
}

// change returns the event for a change of the key's visible value.
func (t *historyBuilder) change(c *feed.Change, emitted, known map[crdt.Dot]bool, name func(crdt.Inc) string) client.HistoryEvent {
	at := time.UnixMilli(c.At)
	defer func() {
		for _, cell := range []*crdt.Cell{c.Prev, c.Next} {
			if cell != nil {
				known[cell.Dot] = true
			}
		}
	}()
	if c.Next != nil {
		e := putEvent(c.Next, name)
		e.Arrived, e.Shown = at, true
		switch {
		case known[c.Next.Dot] || c.Prev != nil && c.Next.Compare(c.Prev) < 0:
			e.Type = client.HistoryReappeared
		default:
			if i := slices.IndexFunc(t.ops, func(r gossip.RecentOp) bool { return r.Op.Dot == c.Next.Dot }); i >= 0 {
				e = t.opEvent(t.ops[i], name)
				e.Shown = true
				emitted[c.Next.Dot] = true
				return e
			}
		}
		emitted[c.Next.Dot] = true
		if c.Gone && t.removal(c.Prev.Dot, emitted) == nil { // otherwise the removing op gets its own event
			e.Removes = []client.Version{versionOf(c.Prev.Dot)}
		}
		return e
	}
	switch c.Why {
	case crdt.Shown:
	case crdt.HiddenExpired:
		return client.HistoryEvent{Type: client.HistoryExpired, Version: versionOf(c.Prev.Dot), Origin: name(c.Prev.Dot.Inc), Arrived: at}
	default:
		return client.HistoryEvent{Type: client.HistoryOwnerFailed, Version: versionOf(c.Prev.Dot), Origin: name(c.Prev.Dot.Inc), Arrived: at}
	}
	if r := t.removal(c.Prev.Dot, emitted); r != nil {
		e := t.opEvent(*r, name)
		e.Type = client.HistoryDelete
		emitted[r.Op.Dot] = true
		return e
	}
	return client.HistoryEvent{Type: client.HistoryDelete, Arrived: at, Removes: []client.Version{versionOf(c.Prev.Dot)}}
}

// removal returns an op that removed the cell d, added no cell, and has no event yet.
// It returns nil if there is none.
func (t *historyBuilder) removal(d crdt.Dot, emitted map[crdt.Dot]bool) *gossip.RecentOp {
	for i := range t.ops {
		if op := t.ops[i].Op; op.Cell == nil && !emitted[op.Dot] && op.Removes.Contains(d) {
			return &t.ops[i]
		}
	}
	return nil
}

// opEvent returns the event for an op, based only on the op itself. For an op that
// spans several keys, it lists only the removed cells that this key is known to have
// had.
func (t *historyBuilder) opEvent(r gossip.RecentOp, name func(crdt.Inc) string) client.HistoryEvent {
	e := client.HistoryEvent{
		Type: client.HistoryRemoved, Version: versionOf(r.Op.Dot), Origin: name(r.Op.Dot.Inc), Modified: time.UnixMilli(r.Op.HLC.WallMs()),
	}
	if r.Op.Cell != nil {
		e = putEvent(r.Op.Cell, name)
	}
	e.Arrived = time.UnixMilli(r.At.UnixMilli())
	if r.Op.Key == "" {
		for _, d := range t.dots {
			if r.Op.Removes.Contains(d) && len(e.Removes) < historyRemoves {
				e.Removes = append(e.Removes, versionOf(d))
			}
		}
		return e
	}
	for _, s := range r.Op.Removes {
		for seq := s.Lo; seq <= s.Hi && len(e.Removes) < historyRemoves; seq++ {
			e.Removes = append(e.Removes, client.Version{Inc: uint64(s.Inc), Seq: seq})
		}
	}
	return e
}

// putEvent returns the put event for a cell. It includes the value only for registers,
// because other types store an internal encoding.
func putEvent(c *crdt.Cell, name func(crdt.Inc) string) client.HistoryEvent {
	e := client.HistoryEvent{
		Type: client.HistoryPut, Version: versionOf(c.Dot), Origin: name(c.Dot.Inc), Modified: time.UnixMilli(c.HLC.WallMs()),
		Bytes: len(c.Value), Value: c.Value,
	}
	if c.Kind != crdt.KindRegister {
		e.Value, e.Bytes = nil, len(c.Path)+len(c.Value)
	}
	if c.Kind == crdt.KindExpiry {
		e.Type, e.Bytes = client.HistoryExpiryChanged, 0
	}
	return e
}

func versionOf(d crdt.Dot) client.Version { return client.Version{Inc: uint64(d.Inc), Seq: d.Seq} }
