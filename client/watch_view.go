package client

import (
	"bytes"
	"maps"
	"slices"
	"time"
)

// viewPhase says how a view interprets the node's events.
type viewPhase uint8

const (
	phaseLive     viewPhase = iota // live changes that follow the view's cursor
	phaseSnapshot                  // a snapshot that is passed to the reader as it arrives
	phaseRebuild                   // a snapshot that is diffed against the known entries
)

// A view merges the events from successive connections into one gapless watch. If the
// watch misses changes, the node sends a new snapshot. The view compares that snapshot
// with the entries that it has already reported, and emits only the missing puts and
// deletes.
//
// A watch that started without a snapshot (From or UpdatesOnly) has nothing to compare
// with, so it reports its first gap as a resync. A view does no I/O and is not safe for
// concurrent use.
type view struct {
	phase   viewPhase
	cursor  Cursor     // where to resume; empty outside phaseLive
	entries entryIndex // the entries reported to the reader
	tracks  bool       // whether entries holds every key of the watch and is kept up to date
	seen    map[string]struct{}
	synced  bool // EventSynced has been delivered to the watch's reader
	first   WatchOptions
	opened  bool
	// group buffers the events of an incomplete transaction. They are withheld because
	// the stream may break in the middle, and the next stream would repeat them.
	group []Event

	// maxValueBytes, if not 0, limits valueBytes. An entry beyond it is stored without its value,
	// and listed in omitted.
	maxValueBytes, valueBytes int
	omitted                   map[*Entry]bool
}

// An entryIndex stores a view's entries. It is implemented by btree.Map and by the type
// unordered.
type entryIndex interface {
	Get(key string) (*Entry, bool)
	Set(key string, e *Entry) (before *Entry, replaced bool)
	Delete(key string) (before *Entry, ok bool)
	Keys() []string // in ascending order
}

// unordered is an entryIndex backed by a Go map, which is twice as fast as a btree.Map.
type unordered map[string]*Entry

func (u unordered) Get(key string) (*Entry, bool) {
	e, ok := u[key]
	return e, ok
}

func (u unordered) Set(key string, e *Entry) (before *Entry, replaced bool) {
	before, replaced = u[key]
	u[key] = e
	return before, replaced
}

func (u unordered) Delete(key string) (before *Entry, ok bool) {
	before, ok = u[key]
	delete(u, key)
	return before, ok
}

func (u unordered) Keys() []string { return slices.Sorted(maps.Keys(u)) }

func newView(o WatchOptions) *view {
	v := &view{entries: make(unordered), first: o, cursor: o.From}
	if o.From == "" && !o.UpdatesOnly {
		v.phase, v.tracks = phaseSnapshot, !o.untracked
	}
	return v
}

// limitValues makes the view keep at most n bytes of values. It still reports all that a watch has
// missed, but Event.Prev may then be nil.
func (v *view) limitValues(n int) { v.maxValueBytes, v.omitted = n, make(map[*Entry]bool) }

// reopen returns the options with which to open the next watch on the node. It also
// returns out, with a resync event appended if the reader must start over. That is the
// case if the view has no cursor to resume from, and no entries to compare a new
// snapshot with.
func (v *view) reopen(out []Event) (WatchOptions, []Event) {
	v.group = nil
	if !v.opened {
		return v.first, out
	}
	o := WatchOptions{From: v.cursor, untracked: v.first.untracked, table: v.first.table, key: v.first.key}
	if v.cursor == "" {
		return o, v.missed(out)
	}
	o.Exact = v.first.Exact
	return o, out
}

// accepted records that the node has opened the watch. Until then, reopen simply
// repeats the original options. Afterwards it has to resume, because changes may happen
// between two connections.
func (v *view) accepted() { v.opened = true }

// dropCursor makes reopen ask for a new snapshot.
func (v *view) dropCursor() { v.cursor = "" }

// missed records that the watch has missed changes, and prepares the view for the
// snapshot that follows.
func (v *view) missed(out []Event) []Event {
	v.cursor = ""
	if v.tracks {
		v.phase, v.seen = phaseRebuild, make(map[string]struct{})
		return out
	}
	v.phase, v.tracks, v.synced = phaseSnapshot, !v.first.untracked, false
	return append(out, Event{Type: EventResync})
}

// step processes one event from the node and appends the resulting events for the
// reader to out. It buffers a transaction's events until the last one arrives.
func (v *view) step(ev Event, out []Event) []Event {
	switch {
	case ev.Type == EventHeartbeat:
		return out
	case ev.More:
		v.group = append(v.group, ev)
		return out
	case len(v.group) == 0:
		return v.stepOne(ev, out)
	}
	group, begin := v.group, len(out)
	v.group = nil
	if ev.Type == EventResync {
		return v.stepOne(ev, out) // the rest of the transaction was missed
	}
	for _, e := range group {
		out = v.stepOne(e, out)
	}
	out = v.stepOne(ev, out)
	// The transaction's final event carries the cursor, but may have been dropped as
	// redundant. Move the cursor to the last event that was emitted.
	if n := len(out); n > begin {
		out[n-1].More, out[n-1].Cursor = false, ev.Cursor
	}
	return out
}

func (v *view) stepOne(ev Event, out []Event) []Event {
	switch ev.Type {
	case EventResync:
		return v.missed(out)
	case EventSynced:
		return v.complete(ev, out)
	case EventPut, EventDelete:
		if v.phase == phaseLive {
			v.cursor = ev.Cursor
		} else {
			ev.Cursor = "" // resuming from within a snapshot would skip the rest of it
		}
		if !v.tracks {
			return append(out, ev)
		}
		if ev.Type == EventPut {
			return v.put(ev, out)
		}
		return v.remove(ev, out)
	}
	return out
}

func (v *view) put(ev Event, out []Event) []Event {
	key := ev.Entry.Key
	if v.phase == phaseRebuild {
		v.seen[key] = struct{}{}
	}
	before, _ := v.entries.Get(key)
	if v.isKnown(before, &ev.Entry) {
		return out
	}
	ev.Prev = v.release(before, ev.Prev)
	next := new(Entry) // copy the entry, so that the whole event is not retained
	*next = ev.Entry
	if v.maxValueBytes > 0 && v.valueBytes+len(next.Value) > v.maxValueBytes {
		next.Value, v.omitted[next] = nil, true
	}
	v.valueBytes += len(next.Value)
	v.entries.Set(key, next)
	return append(out, ev)
}

// isKnown reports whether e equals the entry before, which may be nil. The version alone does not
// show that, because a cluster that was re-created reuses the revisions of strong keyspaces.
func (v *view) isKnown(before, e *Entry) bool {
	if before == nil || before.Version != e.Version || !before.Expires.Equal(e.Expires) {
		return false
	}
	return v.omitted[before] || bytes.Equal(before.Value, e.Value)
}

// release accounts for an entry that is replaced or deleted, which may be nil, and returns the Prev of
// that event. sent is the Prev that the node has sent.
func (v *view) release(before, sent *Entry) *Entry {
	if before == nil {
		return nil
	}
	if !v.omitted[before] {
		v.valueBytes -= len(before.Value)
		return before
	}
	delete(v.omitted, before)
	if sent != nil && sent.Version == before.Version {
		return sent
	}
	return nil
}

func (v *view) remove(ev Event, out []Event) []Event {
	before, ok := v.entries.Delete(ev.Entry.Key)
	if !ok {
		return out
	}
	ev.Prev = v.release(before, ev.Prev)
	return append(out, ev)
}

// complete handles the end of a snapshot. Only the last event that it emits carries the
// cursor, because resuming from an earlier one would skip the rest.
func (v *view) complete(ev Event, out []Event) []Event {
	if v.phase == phaseRebuild {
		for _, key := range v.entries.Keys() {
			if _, ok := v.seen[key]; !ok {
				before, _ := v.entries.Delete(key)
				out = append(out, Event{Type: EventDelete, Entry: Entry{Key: key}, Prev: v.release(before, nil), Reason: missedReason(before)})
			}
		}
		if n := len(out); v.synced && n > 0 && out[n-1].Type == EventDelete && out[n-1].Cursor == "" {
			out[n-1].Cursor = ev.Cursor
		}
	}
	v.phase, v.seen, v.cursor = phaseLive, nil, ev.Cursor
	if v.synced {
		return out
	}
	v.synced = true
	return append(out, ev)
}

// missedReason infers why an entry disappeared while the watch was disconnected. For an
// ephemeral entry the reason is unknown: it may have been deleted, or its owner may
// have failed.
func missedReason(e *Entry) Reason {
	switch {
	case !e.Expires.IsZero() && !e.Expires.After(time.Now()):
		return ReasonExpired
	case e.Ephemeral:
		return ""
	}
	return ReasonDeleted
}
