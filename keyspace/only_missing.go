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

// missingOnly returns the changes to execute for an update with client.Call.OnlyMissing. The caller must hold k.mu.
func (k *Keyspace) missingOnly(changes []client.Change, combine bool, nowMs int64) ([]client.Change, error) {
	missing := make([]client.Change, 0, len(changes))
	for _, c := range changes {
		switch shown := k.visibleSibling(c.Key); {
		case shown == nil:
		case c.Key == managed.ConsulFlagsKey: // it belongs to the other keys of the update, so their condition covers it
		case combine && c.Verb == client.VerbExpire:
			if k.resolutions.get(c.Key).KeyDeadline(shown) != 0 {
				continue
			}
		case !combine || combinable[c.Verb] != shown.Kind:
			return nil, fmt.Errorf("%w: key %.100q exists", client.ErrConflict, c.Key)
		case k.hasElement(&c, nowMs):
			continue
		}
		missing = append(missing, c)
	}
	return missing, nil
}

// hasElement reports whether the element or field that c adds exists, or a value takes the place of a parent field.
func (k *Keyspace) hasElement(c *client.Change, nowMs int64) bool {
	switch c.Verb {
	case client.VerbSetAdd:
		for next := range k.visibleFrom(c.Key, c.Path[0], crdt.KindSet, nowMs) {
			return next.Path == c.Path[0]
		}
	case client.VerbMapPut:
		path, err := crdt.FieldPath(c.Path...)
		if err != nil {
			return false // the write reports the error
		}
		if k.shadowedByParent(c.Key, path, c.Path, nowMs) {
			return true
		}
		for next := range k.visibleFrom(c.Key, path, crdt.KindMap, nowMs) {
			return strings.HasPrefix(next.Path, path)
		}
	}
	return false
}
