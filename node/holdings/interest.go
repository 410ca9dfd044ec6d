package holdings

import (
	"maps"
	"slices"
)

// An Interest is what a node says that it holds. The epoch of each keyspace changes when it is
// opened anew. It is not modified once a State was told of it.
type Interest struct {
	All     bool // every keyspace that comes into being, less Without
	Held    map[ID]uint64
	Without []string // ascending
	Named   []string // ascending: held as soon as they come into being
}

// IDs are those of what is held, ascending.
func (i *Interest) IDs() []ID { return slices.SortedFunc(maps.Keys(i.Held), ID.Compare) }

// Epoch of the keyspace at that node; 0 if it has not told one yet. False if the node does not
// hold it.
func (i *Interest) Epoch(id ID) (epoch uint64, holds bool) {
	if IsSystem(id.Name) {
		return 0, true
	}
	if i == nil {
		return 0, false
	}
	if e, ok := i.Held[id]; ok {
		return e, true
	}
	if !i.All || slices.Contains(i.Without, id.Name) || !id.follows() { // of which it tells each
		return 0, false
	}
	for other := range i.Held {
		if other.Name == id.Name {
			return 0, false // of another generation
		}
	}
	return 0, true
}

// Wants reports whether the node holds the keyspace, in whatever generation, or will.
func (i *Interest) Wants(name string) bool {
	for id := range i.Held {
		if id.Name == name {
			return true
		}
	}
	return IsSystem(name) || (i.All || slices.Contains(i.Named, name)) && !slices.Contains(i.Without, name)
}
