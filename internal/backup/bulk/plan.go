package bulk

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// This file translates between the changes of files and listings, and the values of the planner.

// Plan returns the write that turns the current state of a key into the wanted one. If want is empty,
// the write deletes the key. Contents that an export cannot represent, such as ephemeral elements,
// stay unless the key's type changes. The write is skipped if the key's owner forbids it. Neither state may be large.
func (t *Target) Plan(have, want *KeyState, now time.Time) *repair.Write {
	w := &repair.Write{Key: have.Key, Plan: revert.To(have.value(), want.value(), now.UnixMilli()), Owner: have.Owner, WantOwner: want.Owner}
	if w.Key == "" {
		w.Key = want.Key
	}
	w.Exists = have.exists()
	if w.Action == "" {
		return w
	}
	w.Changes = t.appendFlags(changesOf(w, have, want, now), w.Key, want)
	if t.Strong == nil {
		w.Owner = managed.ClassifyEventual(w.Key)
		w.WantOwner = w.Owner
	} else {
		w.Entry = repair.Entry{Mod: have.entry.Mod, LockIndex: max(have.entry.LockIndex, want.entry.LockIndex)}
	}
	w.Protect(fromFile)
	return w
}

// fromFile describes the repairs of this package to package managed.
var fromFile = managed.Repair{Source: managed.File}

var kinds = map[client.Type]crdt.Kind{
	client.TypeRegister: crdt.KindRegister, client.TypeCounter: crdt.KindCounter, client.TypeSet: crdt.KindSet, client.TypeMap: crdt.KindMap,
	client.TypeFlag: crdt.KindFlag, client.TypeInverseFlag: crdt.KindInverseFlag, client.TypeLog: crdt.KindLog, client.TypeBounded: crdt.KindBounded,
}

// value returns k as revert.To needs it. Each change other than the key's expiry becomes one part.
func (k *KeyState) value() (v revert.Value) {
	if len(k.Changes) == 0 {
		return v
	}
	v.Kind = kinds[k.Kind]
	for i := range k.Changes {
		c := &k.Changes[i]
		part := &crdt.Cell{Key: k.Key, Kind: v.Kind, Value: c.Value}
		switch c.Verb {
		case client.VerbExpire:
			v.Deadline = millis(c.Expires)
			continue
		case client.VerbPut:
			part.Path, v.Deadline = repair.FlagsPath(c.Flags), millis(c.Expires)
		case client.VerbSetAdd, client.VerbMapPut:
			e := elementOf(&c.Change)
			part.Path, part.Expires = e.path, e.expiresMs
		case client.VerbLogAppend:
			part.Path = fmt.Sprintf("%010d", i)
		default: // a number or a flag
			part.Value, v.Number = fmt.Appendf(nil, "%d %d %d", c.Verb, c.N, c.Bound), c.N
			if c.Verb == client.VerbFlagEnable || c.Verb == client.VerbInverseFlagEnable {
				v.Number = 1
			}
		}
		v.Parts = append(v.Parts, part)
	}
	slices.SortStableFunc(v.Parts, crdt.ComparePaths)
	return v
}

func millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(t.UnixMilli(), 1)
}

// changesOf returns the update that executes the plan of w.
func changesOf(w *repair.Write, have, want *KeyState, now time.Time) (out []client.Change) {
	byElement := isCollection(have.Kind)
	sameKind := have.Kind == want.Kind || w.Action == undo.Delete
	if byElement { // one by one, because a Delete removes only a limited number of elements
		for _, c := range w.Edit.Remove {
			if c.Kind == w.Have.Kind && !(sameKind && hasPath(w.Want.Parts, c.Path)) {
				out = append(out, elementChange(c, false))
			}
		}
	}
	replacedWhole := have.Kind == client.TypeLog || have.Kind == client.TypeBounded
	switch {
	case have.Key == "", byElement && sameKind:
	case !sameKind, replacedWhole, w.Action == undo.Delete:
		out = append(out, client.Change{Verb: client.VerbDelete, Key: w.Key})
	case w.Have.Kind == crdt.KindCounter && w.Have.Number != w.Want.Number:
		out = append(out, client.Change{Verb: client.VerbCounterReset, Key: w.Key})
	}
	switch {
	case isCollection(want.Kind):
		for i := range w.Edit.Add {
			out = append(out, elementChange(&w.Edit.Add[i], true))
		}
	case w.Have.Kind != crdt.KindCounter || !sameKind || w.Have.Number != w.Want.Number:
		for i := range countValues(want.Changes) {
			out = append(out, want.Changes[i].Change)
		}
	}
	switch {
	case w.Want.Kind == crdt.KindRegister:
	case w.Want.Deadline != 0: // even if it is unchanged, because the changes above may have emptied the key
		out = append(out, client.Change{Verb: client.VerbExpire, Key: w.Key, Expires: time.UnixMilli(w.Want.Deadline)})
	case w.Have.Deadline != 0 && w.Have.Kind == w.Want.Kind && !replacedWhole:
		out = append(out, client.Change{Verb: client.VerbPersist, Key: w.Key})
	}
	for i := range out {
		if c := &out[i]; !c.Expires.IsZero() {
			c.TTL = max(c.Expires.Sub(now), time.Millisecond) // older nodes ignore Expires
		}
	}
	return out
}

func hasPath(sorted []*crdt.Cell, path string) bool {
	_, found := slices.BinarySearchFunc(sorted, &crdt.Cell{Path: path}, func(a, b *crdt.Cell) int { return strings.Compare(a.Path, b.Path) })
	return found
}

// elementChange returns the change that adds or removes an element of a set, or a field of a map.
func elementChange(c *crdt.Cell, add bool) client.Change {
	change := client.Change{Verb: client.VerbSetRemove, Key: c.Key, Path: []string{c.Path}}
	if c.Kind == crdt.KindMap {
		change.Verb, change.Path = client.VerbMapRemove, crdt.FieldsOf(c.Path)
	}
	if !add {
		return change
	}
	change.Verb, change.Value = client.VerbSetAdd, c.Value
	if c.Kind == crdt.KindMap {
		change.Verb = client.VerbMapPut
	}
	if c.Expires != 0 {
		change.Expires = time.UnixMilli(c.Expires)
	}
	return change
}
