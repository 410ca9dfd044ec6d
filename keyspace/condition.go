package keyspace

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/fingerprint"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/op"
)

// combinable maps the verbs that client.Call.Combine allows on an existing key to the kind that the key must have.
var combinable = map[client.Verb]crdt.Kind{
	client.VerbCounterAdd: crdt.KindCounter, client.VerbSetAdd: crdt.KindSet, client.VerbMapPut: crdt.KindMap,
	client.VerbLogAppend: crdt.KindLog, client.VerbLogCap: crdt.KindLog,
}

// A conditionFilter applies the condition of one update. Its caller must hold k.mu.
type conditionFilter struct {
	op.Condition
	k     *Keyspace
	nowMs int64
}

// apply returns the changes to execute. Those of one key must be adjacent.
func (f conditionFilter) apply(changes []client.Change) ([]client.Change, error) {
	contents := func(key string) []client.Change { return f.k.visibleContents(key, f.nowMs) }
	if f.IfFingerprint != 0 && fingerprint.Of(changes, contents) != f.IfFingerprint {
		return nil, fmt.Errorf("%w: a key of the update has changed", client.ErrConflict)
	}
	if !f.OnlyMissing && f.Combine == nil {
		return changes, nil
	}
	missing := make([]client.Change, 0, len(changes))
	var shown *crdt.Cell
	removes, keptValue := 0, false
	for i, c := range changes {
		if i == 0 || c.Key != changes[i-1].Key {
			switch shown = f.k.visibleSibling(c.Key); {
			case shown == nil:
			case c.Key == managed.ConsulFlagsKey: // it belongs to the other keys of the update, so their condition covers it
				shown = nil
			case shown.Kind != crdt.KindSet && shown.Kind != crdt.KindMap && f.supersedes(shown):
				if removes += f.k.index.CountCells(c.Key, shown.Kind); removes > crdt.MaxRemoves {
					return nil, fmt.Errorf("%w: key %.100q exists, and the update cannot replace that many values", client.ErrConflict, c.Key)
				}
				missing, shown = append(missing, client.Change{Verb: client.VerbDelete, Key: c.Key}), nil
			case !f.combines(&c, shown):
				return nil, fmt.Errorf("%w: key %.100q exists", client.ErrConflict, c.Key)
			case f.supersedesDeadline(c.Key):
				missing = append(missing, client.Change{Verb: client.VerbPersist, Key: c.Key})
			}
		}
		omitted := shown != nil && f.has(&c, shown) || keptValue && setsFlagsOf(&c, changes[i-1].Key)
		if !omitted {
			missing = append(missing, c)
		}
		keptValue = omitted && c.Verb == client.VerbPut
	}
	return missing, nil
}

// visibleContents returns the changes that would recreate key, for a fingerprint. The caller must hold k.mu.
func (k *Keyspace) visibleContents(key string, nowMs int64) []client.Change {
	e := keyEncoder{visible: func(res *crdt.Resolution, c *crdt.Cell) bool { return k.visibleIn(res, c, nowMs) }}
	if _, _, err := e.appendChanges(slices.SortedFunc(slices.Values(k.index.ByKey(key)), crdt.ComparePaths)); err != nil {
		return []client.Change{{Key: key}} // no listing has an unreadable key, so this matches none
	}
	return e.changes
}

// setsFlagsOf reports whether c changes the Consul flags of key.
func setsFlagsOf(c *client.Change, key string) bool {
	return c.Key == managed.ConsulFlagsKey && len(c.Path) > 0 && c.Path[0] == managed.ConsulHash([]byte(key))
}

// supersedes reports whether the backup is newer than c, which an old node has brought.
func (f conditionFilter) supersedes(c *crdt.Cell) bool {
	return f.Combine != nil && f.Combine.Supersedes(uint64(c.Dot.Inc), c.HLC.WallMs())
}

// supersedesDeadline reports whether the key's expiry has been set, but only by writes that the backup supersedes.
func (f conditionFilter) supersedesDeadline(key string) (superseded bool) {
	f.k.index.Descend(key, func(c *crdt.Cell) bool { // annotations come first
		if c.Kind != crdt.KindExpiry {
			return c.Annotation()
		}
		superseded = f.supersedes(c)
		return superseded
	})
	return superseded
}

// combines reports whether the changes of a key, starting with first, are compatible with its newest cell shown.
func (f conditionFilter) combines(first *client.Change, shown *crdt.Cell) bool {
	switch {
	case f.Combine == nil:
		return false
	case first.Verb == client.VerbPut:
		return shown.Kind == crdt.KindRegister && bytes.Equal(shown.Value, first.Value)
	case first.Verb != client.VerbExpire && combinable[first.Verb] != shown.Kind:
		return false
	case !f.OnlyMissing, shown.Kind == crdt.KindSet, shown.Kind == crdt.KindMap:
		return true
	}
	// A counter or log must not get the saved contents twice.
	for c := range f.k.visibleFrom(shown.Key, "", shown.Kind, f.nowMs) {
		if f.Combine.IsOld(uint64(c.Dot.Inc)) || crdt.IsRestoredEntry(c) || crdt.IsCheckpoint(c) {
			return false
		}
	}
	return true
}

// has reports whether the key already has the value, deadline, capacity, element or field that c sets, from a write
// that the backup does not supersede. Any value in the place of a parent field counts too.
func (f conditionFilter) has(c *client.Change, shown *crdt.Cell) bool {
	switch c.Verb {
	case client.VerbPut:
		return true // see combines
	case client.VerbExpire:
		return f.k.resolutions.get(c.Key).KeyDeadline(shown) != 0 && !f.supersedesDeadline(c.Key)
	case client.VerbLogCap:
		for first := range f.k.visibleFrom(c.Key, "", crdt.KindLog, f.nowMs) {
			return setsCapacity(first)
		}
	case client.VerbSetAdd:
		return f.hasNewer(c.Key, crdt.KindSet, c.Path[0])
	case client.VerbMapPut:
		path, err := crdt.FieldPath(c.Path...)
		if err != nil {
			return false // the write reports the error
		}
		return f.k.shadowedByParent(c.Key, path, c.Path, f.nowMs) || f.hasNewer(c.Key, crdt.KindMap, path)
	}
	return false
}

// hasNewer reports whether a visible cell that the backup does not supersede is at path, or in a map, beneath it.
func (f conditionFilter) hasNewer(key string, kind crdt.Kind, path string) bool {
	for c := range f.k.visibleFrom(key, path, kind, f.nowMs) {
		if c.Path != path && !(kind == crdt.KindMap && strings.HasPrefix(c.Path, path)) {
			break
		}
		if !f.supersedes(c) {
			return true
		}
	}
	return false
}
