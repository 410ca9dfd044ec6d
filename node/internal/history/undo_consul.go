package history

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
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
	scan   *consulScan // nil if the keyspace has never served a prefix
	spared bool        // the undo leaves a selected change of the current key alone
	// fields maps the fields of consulmount.FlagsKey to the keys of the page whose flags are reverted.
	// It is nil if there are no flags to revert.
	fields map[string]flaggedKey
	// coversFlags means that the undo plans that map like any other key. fields then serves only for the
	// orphans that this plan would miss; see splitOrphans.
	coversFlags bool
	planned     bool // planFlags has added a write
}

// A flaggedKey is a key with a selected change, which is reverted or has not changed the value.
type flaggedKey struct {
	key       string
	sameValue bool  // it exists, and the undo does not write it
	deletedMs int64 // when it was deleted, if the undo recreates it; otherwise 0
}

// openConsul sets u.consul.
func (u *undoer) openConsul(ctx context.Context) error {
	if u.space != nil {
		return nil
	}
	mount, err := u.keeper.cfg.Replicas.Mount(ctx, u.call.Keyspace)
	if !mount.Routes() {
		u.result.ReturnedTo = u.returnedTo()
	}
	if err != nil || mount.State == "" && len(u.source.Cells(consulmount.CopiesKey)) == 0 {
		return err
	}
	u.consul.coversFlags = strings.HasPrefix(consulmount.FlagsKey, u.call.Key) && !u.request.OneKey || u.call.Key == consulmount.FlagsKey
	revertsAllFlags := u.consul.coversFlags && u.request.Rollback
	if !revertsAllFlags && !u.request.Write.Deletes { // the second pass sees the deleted keys again
		u.consul.fields = make(map[string]flaggedKey)
	}
	if u.consul.scan, err = u.scanConsul(ctx, mount); err != nil {
		return err
	}
	if len(u.consul.scan.moves) > 0 && mount.Routes() {
		u.result.MovedFrom = mount.Strong + "/" + mount.Prefix
		u.result.MovedMs = min(u.consul.scan.moves[0].toMs, u.Now.UnixMilli())
	}
	return nil
}

// returnedTo returns undo.Result.ReturnedTo for a keyspace that serves no prefix. It reads the links,
// because a thaw deletes the mount.
func (u *undoer) returnedTo() string {
	for _, l := range u.keeper.cfg.Registry.Links(u.call.Keyspace) {
		served := l.Copy == u.call.Keyspace && l.Prefix != "" && l.Destroyed == nil
		if served && (l.State == consulmount.Returned || l.At.UnixMilli() >= u.sinceMs) {
			return l.Origin + "/" + l.Prefix
		}
	}
	return ""
}

// spares reports whether the undo leaves the selected change s alone, and remembers that for note.
// It does if a move may have made s. It also does if s has removed a value before the last move:
// Consul's clients did not have that value when the prefix came, but would see it now.
func (c *consulUndo) spares(s *undolog.Step) bool {
	if c.scan == nil || len(c.scan.moves) == 0 {
		return false
	}
	byMove := slices.ContainsFunc(c.scan.moves, func(p period) bool { return p.fromMs <= s.AtMs && s.AtMs <= p.toMs })
	stale := c.scan.mount.Routes() && s.AtMs <= c.scan.moves[0].toMs && slices.ContainsFunc(s.Removed, isConsulValue)
	c.spared = c.spared || byMove || stale
	return byMove || stale
}

// isConsulValue reports whether Consul's clients see a cell of a keyspace that serves a prefix.
func isConsulValue(c *crdt.Cell) bool { return c.Kind == crdt.KindRegister && !isInternal(c.Key) }

// isConsulKey reports whether w changes what Consul's clients see of a keyspace that serves a prefix.
func isConsulKey(w *repair.Write) bool {
	if isInternal(w.Key) {
		return w.Key == consulmount.FlagsKey
	}
	plain := func(v revert.Value) bool { return v.Kind == crdt.KindRegister }
	return plain(w.Have) || plain(w.Want) || w.Have.Kind == 0 && w.Want.Kind == 0
}

// isInternal reports whether a key has a name that no Consul key is stored under.
func isInternal(key string) bool {
	return key != consulmount.FolderKey && strings.HasPrefix(key, consulmount.Reserved)
}

// note takes the plan of a key, and lists the key if the undo spares one of its changes.
func (c *consulUndo) note(k *plannedKey, steps *stepNotes) {
	reverted := k.Action != "" || k.Skipped == ""
	if c.fields != nil && steps.selected && reverted {
		flagged := flaggedKey{key: k.Key, sameValue: k.Exists && k.Action == "" && !steps.written}
		if k.Action == undo.Put && !k.Exists {
			flagged.deletedMs = steps.selectedMs
		}
		if !c.coversFlags || flagged.deletedMs != 0 {
			c.fields[consulmount.Field(k.Key)] = flagged
		}
	}
	if c.spared && k.Skipped == "" && !isInternal(k.Key) {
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
	if err := u.scanFlags(ctx); err != nil {
		return err
	}
	if u.consul.coversFlags {
		maps.DeleteFunc(u.consul.fields, func(field string, k flaggedKey) bool { return !u.lostFlagsLater(field, k) })
	}
	live, steps := u.consul.scan.takeFlags(maps.Keys(u.consul.fields))
	if len(steps) == 0 {
		return nil
	}
	var k plannedKey
	k.Key, k.Owner, k.WantOwner = consulmount.FlagsKey, managed.ConsulFlags, managed.ConsulFlags
	k.Plan = revert.Key(live, func(yield func(revert.Step) bool) {
		for _, s := range steps {
			orphans, others := u.consul.splitOrphans(&s)
			if !yield(revert.Step{AtMs: s.AtMs, Choice: revert.Selected, Removed: orphans}) {
				return
			}
			if !yield(revert.Step{AtMs: s.AtMs, Choice: u.choose(&s), ByUndo: isUndo(s.Author.Client), Removed: others, Added: s.Added}) {
				return
			}
		}
	}, u.Now.UnixMilli())
	if k.Action != "" {
		u.keys, u.consul.planned = slices.Insert(u.keys, 0, k), true
	}
	return nil
}

// renewFlags makes a put store the key's flags again, together with the value. A native delete or
// put leaves the flags, so the undo has nothing to revert there. If they were not renewed, a concurrent
// Consul write would replace them, although its value loses the conflict.
func (u *undoer) renewFlags(w *repair.Write) {
	if u.consul.scan == nil || w.Action != undo.Put || w.Want.Kind != crdt.KindRegister {
		return
	}
	field := consulmount.Field(w.Key)
	path, _ := crdt.FieldPath(field) // a hash is a valid name
	live := u.replica.Keyspace.Undo().CellsAt(consulmount.FlagsKey, path)
	ofValue := slices.DeleteFunc(slices.Clone(live), func(c *crdt.Cell) bool {
		return consulmount.Flags{field: string(c.Value)}.Of(w.Key, w.Want.Parts[0].Value) == 0
	})
	if len(ofValue) > 0 {
		w.Edit.Renew(live, slices.MaxFunc(ofValue, (*crdt.Cell).Compare))
	}
}

// lostFlagsLater reports whether a change that is not selected has removed the flags of a deleted key.
func (u *undoer) lostFlagsLater(field string, k flaggedKey) bool {
	flags := u.consul.scan.flags[field]
	return flags != nil && slices.ContainsFunc(flags.changes, func(c flagsChange) bool {
		return c.removed != nil && c.step.AtMs >= k.deletedMs && u.keeps(c.step)
	})
}

// endsPageBefore reports whether key must start a new page. The map of flags gets a page of its own,
// because the writes of other keys may change the map, which would invalidate its plan.
func (u *undoer) endsPageBefore(key string) bool {
	if !u.consul.coversFlags {
		return false
	}
	if key == consulmount.FlagsKey {
		return len(u.keys) > 0 || len(u.consul.fields) > 0
	}
	return len(u.keys) > 0 && u.keys[len(u.keys)-1].Key == consulmount.FlagsKey
}

// splitOrphans separates the flags that s has removed after their key was deleted from its other removed
// cells. A native delete leaves the flags, so a later Consul delete removes only them. They must return
// with their key, although that later delete is not selected.
func (c *consulUndo) splitOrphans(s *undolog.Step) (orphans, others []*crdt.Cell) {
	for _, cell := range s.Removed {
		if k, _ := c.keyOf(cell); len(s.Added) == 0 && k.deletedMs != 0 && s.AtMs >= k.deletedMs {
			orphans = append(orphans, cell)
		} else {
			others = append(others, cell)
		}
	}
	return orphans, others
}

// keyOf returns the key of the page whose flags a cell of the map holds.
func (c *consulUndo) keyOf(cell *crdt.Cell) (k flaggedKey, ok bool) {
	k, ok = c.fields[fieldOf(cell)]
	return k, ok
}

// listFlags takes the write of planFlags out of u.keys again. In its place, it lists the keys of
// which only the flags change.
func (u *undoer) listFlags() {
	if !u.consul.planned || len(u.keys) == 0 {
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
