package history

import (
	"context"
	"math"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A consulUndo is the part of an undo that concerns an eventual keyspace with a Consul prefix. It
// keeps the undo from reverting a move, and reverts the flags of the keys with their values. The
// zero value does nothing.
type consulUndo struct {
	moves  []period // in which a move was writing
	spared bool     // a move has made a selected change of the current key
	// fields maps the fields of consulmount.FlagsKey to the keys of the page whose flags are reverted.
	// It is nil if there are no flags to revert, or if the undo covers that map like any other key.
	fields map[string]flaggedKey
}

// A period includes both of its ends.
type period struct{ fromMs, toMs int64 }

// A flaggedKey is a key with a selected change, which is reverted or has not changed the value.
type flaggedKey struct {
	key       string
	sameValue bool // it exists, and the undo does not write it
}

// openConsul sets u.consul.
func (u *undoer) openConsul(ctx context.Context) error {
	if u.space != nil {
		return nil
	}
	mount, err := u.keeper.cfg.Replicas.Mount(ctx, u.call.Keyspace)
	if err != nil || mount.State == "" && len(u.source.Cells(consulmount.CopiesKey)) == 0 {
		return err
	}
	coversFlags := strings.HasPrefix(consulmount.FlagsKey, u.call.Key) && !u.request.OneKey || u.call.Key == consulmount.FlagsKey
	if !coversFlags && !u.request.Write.Deletes { // the second pass sees the deleted keys again
		u.consul.fields = make(map[string]flaggedKey)
	}
	// A move fills this map before its first write, and empties it after its last.
	return u.walkKey(ctx, consulmount.CopiesKey, func(t *undolog.Timeline) {
		fields, endMs := len(t.Cells()), int64(math.MaxInt64)
		for s, ok := t.Back(); ok; s, ok = t.Back() {
			if fields == 0 {
				endMs = s.AtMs
			}
			fields += len(s.Removed) - len(s.Added)
			if fields == 0 {
				u.consul.moves = append(u.consul.moves, period{s.AtMs, endMs})
			}
		}
		if fields != 0 {
			u.consul.moves = append(u.consul.moves, period{0, endMs})
		}
	})
}

// walkKey passes the timeline of one key to visit, unless the key neither exists nor has changed.
func (u *undoer) walkKey(ctx context.Context, key string, visit func(*undolog.Timeline)) error {
	q := undolog.Query{AtMs: u.query.AtMs, Prefix: key, Exact: true}
	_, _, err := u.log.Keys(ctx, q, key, false, u.source, func(t *undolog.Timeline) (bool, error) {
		visit(t)
		return true, nil
	})
	return err
}

// spares reports whether a move may have made the selected change s, and remembers that for note.
func (c *consulUndo) spares(s *undolog.Step) bool {
	byMove := slices.ContainsFunc(c.moves, func(p period) bool { return p.fromMs <= s.AtMs && s.AtMs <= p.toMs })
	c.spared = c.spared || byMove
	return byMove
}

// note takes the plan of a key, and lists the key if the undo spares one of its changes.
func (c *consulUndo) note(k *plannedKey, steps *stepNotes) {
	reverted := k.Action != "" || k.Skipped == ""
	if c.fields != nil && steps.selected && reverted {
		c.fields[consulmount.Field(k.Key)] = flaggedKey{k.Key, k.Exists && k.Action == "" && !steps.written}
	}
	if c.spared && k.Skipped == "" && !strings.HasPrefix(k.Key, consulmount.Reserved) {
		k.Skipped = managed.Moved
	}
	c.spared = false
}

// planFlags puts the write that reverts the flags of the page's keys in front of u.keys. It comes
// first, so that the page can end after any other write.
func (u *undoer) planFlags(ctx context.Context) error {
	if len(u.consul.fields) == 0 {
		return nil
	}
	return u.walkKey(ctx, consulmount.FlagsKey, func(t *undolog.Timeline) {
		dots := make(map[crdt.Dot]bool)
		ofPage := func(cells []*crdt.Cell) (own []*crdt.Cell) {
			for _, c := range cells {
				if _, ok := u.consul.keyOf(c); ok {
					own, dots[c.Dot] = append(own, c), true
				}
			}
			return own
		}
		var k plannedKey
		k.Key, k.Owner, k.WantOwner = t.Key, managed.ConsulFlags, managed.ConsulFlags
		k.Plan = revert.Key(ofPage(t.Cells()), func(yield func(revert.Step) bool) {
			for s, ok := t.Back(); ok && s.AtMs >= u.sinceMs; s, ok = t.Back() {
				s.Removed = ofPage(s.Removed)
				s.Added = slices.DeleteFunc(s.Added, func(d crdt.Dot) bool { return !dots[d] })
				step := revert.Step{AtMs: s.AtMs, Choice: u.choose(&s), ByUndo: isUndo(s.Author.Client), Removed: s.Removed, Added: s.Added}
				if len(s.Removed)+len(s.Added) > 0 && !yield(step) {
					return
				}
			}
		}, u.Now.UnixMilli())
		if k.Action != "" {
			u.keys = slices.Insert(u.keys, 0, k)
		}
	})
}

// keyOf returns the key of the page whose flags a cell of the map holds.
func (c *consulUndo) keyOf(cell *crdt.Cell) (k flaggedKey, ok bool) {
	if path := crdt.FieldsOf(cell.Path); len(path) == 1 {
		k, ok = c.fields[path[0]]
	}
	return k, ok
}

// listFlags takes the write of planFlags out of u.keys again. In its place, it lists the keys of
// which only the flags change.
func (u *undoer) listFlags() {
	if len(u.consul.fields) == 0 || len(u.keys) == 0 || u.keys[0].Key != consulmount.FlagsKey {
		return
	}
	flags := u.keys[0]
	u.keys = u.keys[1:]
	if flags.Action == "" {
		u.result.Keys = append(u.result.Keys, undo.Key{Key: flags.Key, Action: undo.Skip, Reason: flags.Skipped})
		return
	}
	var keys []string
	for _, cell := range slices.Concat(flags.Have.Parts, flags.Want.Parts) {
		if k, ok := u.consul.keyOf(cell); ok && k.sameValue {
			keys = append(keys, k.key)
		}
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		u.result.Equal = max(u.result.Equal-1, 0)
		u.result.Keys = append(u.result.Keys, undo.Key{Key: key, Action: undo.Put, Current: "(other Consul flags)", Then: "(the same value)"})
	}
}
