package history

import (
	"context"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// writesConsulValue reports whether w puts, replaces or deletes a value that can have flags.
func writesConsulValue(w *repair.Write) bool {
	return w.Action != "" && (w.Have.Kind == crdt.KindRegister || w.Want.Kind == crdt.KindRegister)
}

// attachFlags makes the write of a value also revert the key's flags, so that no reader sees one
// without the other. Flags that have not changed are written again: otherwise a concurrent Consul
// write would replace them, although its value loses the conflict.
func (u *undoer) attachFlags(k *plannedKey) {
	if u.consul.scan == nil || !writesConsulValue(&k.Write) {
		return
	}
	field := consulmount.Field(k.Key)
	path, _ := crdt.FieldPath(field) // a hash is a valid name
	live := u.replica.Keyspace.Undo().CellsAt(consulmount.FlagsKey, path)
	if p := u.revertFlags([]string{field}, k.deletedMs); p.Action != "" {
		k.Edit.Attach(live, p.Want.Parts)
	} else if k.Want.Kind == crdt.KindRegister {
		ofValue := slices.DeleteFunc(slices.Clone(live), func(c *crdt.Cell) bool {
			return consulmount.Flags{field: string(c.Value)}.Of(k.Key, k.Want.Parts[0].Value) == 0
		})
		if len(ofValue) > 0 {
			k.Edit.Attach(live, []*crdt.Cell{slices.MaxFunc(ofValue, (*crdt.Cell).Compare)})
		}
	}
}

// planFlags puts the write that reverts u.consul.fields in front of u.keys. It comes first, so that
// the page can end after any other write.
func (u *undoer) planFlags(ctx context.Context) error {
	if len(u.consul.fields) == 0 {
		return nil
	}
	if err := u.scanFlags(ctx); err != nil {
		return err
	}
	var k plannedKey
	k.Key, k.Owner, k.WantOwner = consulmount.FlagsKey, managed.ConsulFlags, managed.ConsulFlags
	if k.Plan = u.revertFlags(slices.Sorted(maps.Keys(u.consul.fields)), 0); k.Action != "" {
		u.keys, u.consul.planned = slices.Insert(u.keys, 0, k), true
	}
	return nil
}

// revertFlags takes the given fields from the scan, and returns their plan. If deletedMs is not 0, it
// also reverts their removals from that time on. A native delete leaves the flags, so a later Consul
// delete removes only them. They must return with their key, although that later delete is not selected.
func (u *undoer) revertFlags(fields []string, deletedMs int64) revert.Plan {
	live, steps := u.consul.scan.takeFlags(fields)
	if len(steps) == 0 {
		return revert.Plan{}
	}
	choose := func(s *undolog.Step) revert.Choice {
		if deletedMs != 0 && s.AtMs >= deletedMs && len(s.Added) == 0 {
			return revert.Selected
		}
		return u.choose(s)
	}
	return revert.Key(live, func(yield func(revert.Step) bool) {
		for _, s := range steps {
			if !yield(revert.Step{AtMs: s.AtMs, Choice: choose(&s), ByUndo: isUndo(s.Author.Client), Removed: s.Removed, Added: s.Added}) {
				return
			}
		}
	}, u.Now.UnixMilli())
}

// continueAtFlags must be called when the page has been planned. If that page would be the last one,
// it adds one for the map of flags. The pass for the deletes leaves the map to the second pass.
func (u *undoer) continueAtFlags(writes bool) {
	last := u.Next == "" && u.large == nil
	if last && u.consul.coversFlags && !u.start.Flags && !(writes && u.request.Write.Deletes) {
		u.continueAt(cursor{Key: consulmount.FlagsKey, Flags: true})
	}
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
