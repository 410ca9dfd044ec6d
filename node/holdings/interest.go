package holdings

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// An Interest is a node's announcement of the keyspaces that it replicates. The field
// Held maps the ID of each of the node's replicas to its epoch, a number that changes
// whenever the replica is reopened. An Interest must not be modified once it has been
// passed to a [State].
type Interest struct {
	All     bool // the node replicates every keyspace except those in Without
	Held    map[ID]uint64
	Without []string // sorted names of keyspaces that the node does not replicate
	Named   []string // sorted names of keyspaces that the node will replicate as soon as they exist
}

// IDs returns the sorted keys of Held.
func (i *Interest) IDs() []ID { return coldsort.SortedFunc(maps.Keys(i.Held), ID.Compare) }

// Epoch returns the epoch of the announcing node's replica of id. The epoch is a number
// that changes whenever the replica is reopened, and is 0 if the node has not announced
// it yet. The second result is false if the node does not replicate the keyspace under
// that ID. The receiver may be nil.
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
	if !i.All || slices.Contains(i.Without, id.Name) || !id.inRegistry() { // i.All does not cover system keyspaces or mirrors of strong keyspaces
		return 0, false
	}
	for other := range i.Held {
		if other.Name == id.Name {
			return 0, false // the node has another generation
		}
	}
	return 0, true
}

// Wants reports whether the node has a replica of any generation of the keyspace, or
// will open one when the keyspace exists.
func (i *Interest) Wants(name string) bool {
	for id := range i.Held {
		if id.Name == name {
			return true
		}
	}
	return IsSystem(name) || (i.All || slices.Contains(i.Named, name)) && !slices.Contains(i.Without, name)
}
