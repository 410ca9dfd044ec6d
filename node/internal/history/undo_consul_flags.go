package history

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A writeID identifies a write in the timelines of all keys that it has changed.
type writeID struct {
	record undolog.Position
	atMs   int64
	writer crdt.Inc
}

func writeOf(s *undolog.Step) writeID { return writeID{s.Position, s.AtMs, s.Writer} }

// A keyStep is a change of a key, as far as its flags depend on it.
type keyStep struct {
	write  writeID
	choice revert.Choice
	byUndo bool
}

// A flagsPlan is the plan of one key's field in consulmount.FlagsKey.
type flagsPlan struct {
	revert.Plan
	overtaken bool // a write that is not selected has changed only the key, after the field's selected changes
}

// changedFlags returns the timeline of a key's flags, or nil if they have not changed.
func (c *consulUndo) changedFlags(key string) *flagsField {
	if c.scan == nil || len(c.scan.flags) == 0 {
		return nil
	}
	return c.scan.flags[consulmount.Field(key)]
}

// attachFlags makes k revert the key's flags in the write of its value, so that no reader sees one without
// the other. If only the flags differ, k writes the value again, as Consul's clients do. live holds the
// key's cells.
func (u *undoer) attachFlags(k *plannedKey, live []*crdt.Cell, r *stepReader) {
	onlyFlags := k.Action == ""
	plain := k.Have.Kind == crdt.KindRegister || !onlyFlags && k.Want.Kind == crdt.KindRegister
	concerned := r.selected || u.consul.coversFlags && len(r.keySteps) > 0 // see planFlagsMap
	if u.consul.scan == nil || !plain || onlyFlags && (k.Skipped != "" || !concerned) {
		return
	}
	field := consulmount.Field(k.Key)
	path, _ := crdt.FieldPath(field) // a hash is a valid name
	have := u.replica.Keyspace.Undo().CellsAt(consulmount.FlagsKey, path)
	scanned := u.consul.scan.live[field]
	p := u.planFlags(k, scanned, r)
	if _, changed := u.stepBetween(scanned, have); changed && u.request.Rollback && p.Action == "" {
		p.Action, p.Want.Parts = undo.Put, newest(scanned) // a rollback also reverts the writes that follow the scan
	}
	k.haveFlags, _ = flagsOf(k.Key, k.Have, newest(have))
	switch {
	case onlyFlags:
		k.wantFlags, _ = flagsOf(k.Key, k.Have, p.Want.Parts)
		if p.Action == "" || k.wantFlags == k.haveFlags {
			k.Skipped = p.Skipped
		} else if p.overtaken {
			k.Skipped = undo.Changed
		} else {
			k.Plan = revert.Rewrite(live, u.Now.UnixMilli())
			k.Edit.Attach(have, p.Want.Parts)
		}
	case k.Action == undo.Delete && len(have) == 0: // a full keyspace would refuse a delete that adds a field
	case p.Action != "":
		k.wantFlags, _ = flagsOf(k.Key, k.Want, p.Want.Parts)
		k.Edit.Attach(have, p.Want.Parts)
	default:
		// Unchanged flags are written again. Otherwise a concurrent Consul write would replace them,
		// although its value loses the conflict.
		var cells []*crdt.Cell
		if k.wantFlags, cells = flagsOf(k.Key, k.Want, have); k.wantFlags != 0 {
			k.Edit.Attach(have, cells)
		}
	}
}

// flagsOf returns the newest flags that the cells of a key's field hold for the value v, and their cell.
func flagsOf(key string, v revert.Value, cells []*crdt.Cell) (flags uint64, cell []*crdt.Cell) {
	if v.Kind != crdt.KindRegister {
		return 0, nil
	}
	for _, c := range slices.Backward(slices.SortedFunc(slices.Values(cells), (*crdt.Cell).Compare)) {
		if flags := (consulmount.Flags{consulmount.Field(key): string(c.Value)}).Of(key, v.Parts[0].Value); flags != 0 {
			return flags, []*crdt.Cell{c}
		}
	}
	return 0, nil
}

// newest returns the one of a field's cells that reads see, if there is one.
func newest(cells []*crdt.Cell) []*crdt.Cell {
	if len(cells) == 0 {
		return nil
	}
	return []*crdt.Cell{slices.MaxFunc(cells, (*crdt.Cell).Compare)}
}

// planFlags plans the field of the key that r has read. A change of the field is selected if the same
// write's change of the key is. On its own, a put with the flags 0 would look like a delete.
func (u *undoer) planFlags(k *plannedKey, live []*crdt.Cell, r *stepReader) (p flagsPlan) {
	field := u.consul.changedFlags(k.Key)
	if field == nil {
		return p
	}
	ages := make(map[writeID]int, len(r.keySteps))
	for age, s := range r.keySteps {
		ages[s.write] = age
	}
	newestSelected := slices.IndexFunc(r.keySteps, func(s keyStep) bool { return s.choice == revert.Selected })
	recreates := k.Action == undo.Put && !k.Exists
	changed := make(map[writeID]bool)
	var selectedMs int64
	p.Plan = u.planFields(live, []*flagsField{field}, func(s *undolog.Step, choice revert.Choice) revert.Choice {
		age, withKey := ages[writeOf(s)]
		if withKey {
			choice = r.keySteps[age].choice
		}
		// A native delete leaves the flags, so a later Consul delete removes only them. They must
		// return with their key, although that later delete is not selected.
		later := s.AtMs >= r.selectedMs && (!withKey || age < newestSelected)
		if recreates && later && len(s.Added) == 0 {
			choice = revert.Selected
		}
		changed[writeOf(s)] = true
		if choice == revert.Selected {
			selectedMs = max(selectedMs, s.AtMs)
		}
		return choice
	})
	for _, s := range r.keySteps {
		if s.write.atMs < selectedMs || changed[s.write] && s.choice == revert.Selected {
			break
		}
		stays := s.choice != revert.Selected && s.choice != revert.Neutral && !s.byUndo
		p.overtaken = p.overtaken || stays && !changed[s.write]
	}
	return p
}

// planFlagsMap plans consulmount.FlagsKey itself. It ignores the changes of a field whose key has changed
// too, because that key plans its field. A write to a key that the undo does not cover keeps its flags.
func (u *undoer) planFlagsMap() revert.Plan {
	live := slices.Concat(slices.Collect(maps.Values(u.consul.scan.live))...)
	slices.SortFunc(live, crdt.ComparePaths)
	fields := slices.DeleteFunc(slices.Collect(maps.Values(u.consul.scan.flags)), func(f *flagsField) bool { return f.keyChanged })
	p := u.planFields(live, fields, func(s *undolog.Step, own revert.Choice) revert.Choice {
		if u.consul.scan.elsewhere[writeOf(s)] {
			return revert.Unselected
		}
		return own
	})
	if p.Action == "" && u.selectsBareTTL(live) {
		p.Action, p.Edit = undo.Put, revert.RemoveTTL(live) // or else it would apply to the fields that return with their keys
	}
	return p
}

// selectsBareTTL reports whether a selected change has set a TTL, which is all that is left of the map.
func (u *undoer) selectsBareTTL(live []*crdt.Cell) bool {
	ttl := u.consul.scan.flags[""]
	if ttl == nil || slices.ContainsFunc(live, func(c *crdt.Cell) bool { return c.Kind != crdt.KindExpiry }) {
		return false
	}
	return slices.ContainsFunc(ttl.changes, func(change flagsChange) bool {
		return !u.keeps(change.step) && slices.ContainsFunc(live, func(c *crdt.Cell) bool { return c.Dot == change.added })
	})
}

// planFields plans a map in which only the given fields have changed. choose may override the choice of a step.
func (u *undoer) planFields(live []*crdt.Cell, fields []*flagsField, choose func(s *undolog.Step, own revert.Choice) revert.Choice) revert.Plan {
	steps := stepsOf(fields)
	if len(steps) == 0 {
		return revert.Plan{}
	}
	r := stepReader{undoer: u}
	return revert.Key(live, func(yield func(revert.Step) bool) {
		for _, s := range steps {
			step, _ := r.step(&s) // the scan has no earlier steps
			step.Choice = choose(&s, step.Choice)
			if !yield(step) {
				return
			}
		}
	}, u.Now.UnixMilli())
}
