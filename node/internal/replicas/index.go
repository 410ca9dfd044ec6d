package replicas

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/container/syncmap"
)

// An index holds replicas by keyspace name, and also sorted by name, because periodic tasks
// list them far more often than they change. Reads take no lock. The caller serializes changes.
type index struct {
	byName syncmap.Map[string, *Replica]
	sorted atomic.Pointer[[]*Replica] // never nil; the slice is immutable
}

func newIndex() *index {
	x := &index{byName: syncmap.New[string, *Replica]()}
	x.sorted.Store(new([]*Replica))
	return x
}

// Load returns the replica of the named keyspace.
func (x *index) Load(name string) (*Replica, bool) { return x.byName.Load(name) }

// Size returns the number of replicas.
func (x *index) Size() int { return len(*x.sorted.Load()) }

// Range calls f for each replica in the order of their names, until f returns false.
func (x *index) Range(f func(name string, r *Replica) bool) {
	for _, r := range *x.sorted.Load() {
		if !f(r.ID.Name, r) {
			return
		}
	}
}

// All returns the replicas, sorted by name. The caller owns the slice.
func (x *index) All() []*Replica { return slices.Clone(*x.sorted.Load()) }

// Store adds r, or replaces the replica of the same name.
func (x *index) Store(name string, r *Replica) {
	x.byName.Store(name, r)
	x.replace(name, r)
}

// Delete removes the replica of the named keyspace.
func (x *index) Delete(name string) {
	x.byName.Delete(name)
	x.replace(name)
}

func (x *index) replace(name string, with ...*Replica) {
	old := *x.sorted.Load()
	i, found := slices.BinarySearchFunc(old, name, func(r *Replica, name string) int { return strings.Compare(r.ID.Name, name) })
	rest := old[i:]
	if found {
		rest = rest[1:]
	}
	x.sorted.Store(new(slices.Concat(old[:i], with, rest)))
}
