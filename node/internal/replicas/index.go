package replicas

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/container/syncmap"
	"github.com/meshkv/meshkv/internal/model/knowledge"
)

// An Index holds replicas by keyspace name, and also sorted by name, because periodic tasks
// list them far more often than they change. Reads take no lock. Only a [Set] changes it, so
// the components that a Set depends on can already look replicas up.
type Index struct {
	byName  syncmap.Map[string, *Replica]
	sorted  atomic.Pointer[[]*Replica] // never nil; the slice is immutable
	removed removedReplicas
}

// NewIndex returns an empty index.
func NewIndex() *Index {
	x := &Index{byName: syncmap.New[string, *Replica]()}
	x.sorted.Store(new([]*Replica))
	return x
}

// Load returns the replica of the named keyspace.
func (x *Index) Load(name string) (*Replica, bool) { return x.byName.Load(name) }

// Status returns the status of the named keyspace's replica, or the zero value if there is none.
func (x *Index) Status(name string) knowledge.Status {
	if r, ok := x.Load(name); ok {
		return r.Status()
	}
	return knowledge.Status{}
}

// Size returns the number of replicas.
func (x *Index) Size() int { return len(*x.sorted.Load()) }

// Range calls f for each replica in the order of their names, until f returns false.
func (x *Index) Range(f func(name string, r *Replica) bool) {
	for _, r := range *x.sorted.Load() {
		if !f(r.ID.Name, r) {
			return
		}
	}
}

// All returns the replicas, sorted by name. The caller owns the slice.
func (x *Index) All() []*Replica { return slices.Clone(*x.sorted.Load()) }

// Store adds r, or replaces the replica of the same name.
func (x *Index) Store(name string, r *Replica) {
	x.byName.Store(name, r)
	x.replace(name, r)
}

// Delete removes the replica of the named keyspace.
func (x *Index) Delete(name string) {
	x.byName.Delete(name)
	x.replace(name)
}

func (x *Index) replace(name string, with ...*Replica) {
	old := *x.sorted.Load()
	i, found := slices.BinarySearchFunc(old, name, func(r *Replica, name string) int { return strings.Compare(r.ID.Name, name) })
	rest := old[i:]
	if found {
		rest = rest[1:]
	}
	x.sorted.Store(new(slices.Concat(old[:i], with, rest)))
}
