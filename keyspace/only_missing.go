package keyspace

import (
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// combinable maps the verbs that client.Call.Combine allows on an existing key to the kind that the key must have.
var combinable = map[client.Verb]crdt.Kind{
	client.VerbCounterAdd: crdt.KindCounter, client.VerbSetAdd: crdt.KindSet, client.VerbMapPut: crdt.KindMap,
}

// A missingFilter implements client.Call.OnlyMissing for one update. Its caller must hold k.mu.
type missingFilter struct {
	k       *Keyspace
	combine bool
	nowMs   int64
}

// apply returns the changes to execute.
func (f missingFilter) apply(changes []client.Change) ([]client.Change, error) {
	missing := make([]client.Change, 0, len(changes))
	for _, c := range changes {
		switch shown := f.k.visibleSibling(c.Key); {
		case shown == nil:
		case c.Key == managed.ConsulFlagsKey: // it belongs to the other keys of the update, so their condition covers it
		case f.combine && c.Verb == client.VerbExpire:
			if f.k.resolutions.get(c.Key).KeyDeadline(shown) != 0 {
				continue
			}
		case !f.combine || combinable[c.Verb] != shown.Kind:
			return nil, fmt.Errorf("%w: key %.100q exists", client.ErrConflict, c.Key)
		case f.hasElement(&c):
			continue
		}
		missing = append(missing, c)
	}
	return missing, nil
}

// hasElement reports whether the element or field that c adds exists, or a value takes the place of a parent field.
func (f missingFilter) hasElement(c *client.Change) bool {
	switch c.Verb {
	case client.VerbSetAdd:
		for next := range f.k.visibleFrom(c.Key, c.Path[0], crdt.KindSet, f.nowMs) {
			return next.Path == c.Path[0]
		}
	case client.VerbMapPut:
		path, err := crdt.FieldPath(c.Path...)
		if err != nil {
			return false // the write reports the error
		}
		if f.k.shadowedByParent(c.Key, path, c.Path, f.nowMs) {
			return true
		}
		for next := range f.k.visibleFrom(c.Key, path, crdt.KindMap, f.nowMs) {
			return strings.HasPrefix(next.Path, path)
		}
	}
	return false
}
