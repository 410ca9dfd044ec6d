package replicas

import (
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/container/syncmap"
)

// Revisions records, for each strong keyspace, the highest revision that this node has
// reported to a client. Reads from a local replica wait for that revision, so a client of
// one node reads its own writes. It is safe for concurrent use.
type Revisions struct {
	byKeyspace syncmap.Map[string, *atomic.Uint64]
}

// NewRevisions returns an empty Revisions.
func NewRevisions() *Revisions { return &Revisions{syncmap.New[string, *atomic.Uint64]()} }

// Get returns the watermark of a keyspace, or 0.
func (r *Revisions) Get(keyspace string) uint64 {
	if mark, ok := r.byKeyspace.Load(keyspace); ok {
		return mark.Load()
	}
	return 0
}

// Raise records a revision. It must be called before the client gets the reply.
func (r *Revisions) Raise(keyspace string, revision uint64) {
	mark, ok := r.byKeyspace.Load(keyspace)
	if !ok {
		if r.byKeyspace.Size() >= maxWatermarks {
			r.byKeyspace.Clear()
		}
		mark, _ = r.byKeyspace.LoadOrStore(keyspace, new(atomic.Uint64))
	}
	for old := mark.Load(); old < revision && !mark.CompareAndSwap(old, revision); {
		old = mark.Load()
	}
}

// Clear removes the watermark of a keyspace, provided that it still equals the given
// revision. Call it after giving up waiting for that revision.
func (r *Revisions) Clear(keyspace string, revision uint64) {
	if mark, ok := r.byKeyspace.Load(keyspace); ok {
		mark.CompareAndSwap(revision, 0)
	}
}
