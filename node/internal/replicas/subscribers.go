package replicas

import (
	"context"

	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// Subscribers holds the functions through which components that depend on a [Set] follow its
// replicas. They must subscribe before [Set.Restore]. The set calls them with its mutex held.
type Subscribers struct {
	changed []func(*Replica)
	removal RemovalHandler // nil if the replicas of removed keyspaces are just dropped
}

// A RemovalHandler takes over the replicas of keyspaces that have been removed from the cluster.
type RemovalHandler interface {
	// DropEventual must do what keyspace.Keyspace.Drop does.
	DropEventual(holdings.ID, *keyspace.Keyspace) (awaitDrop func(context.Context) error)
	// DropMoved receives a closed replica whose claimed writes have moved to a later generation. The
	// result runs in the background, and must call drop, which deletes the replica from the store.
	DropMoved(id holdings.ID, ks *keyspace.Keyspace, drop func(context.Context) error) (awaitDrop func(context.Context) error)
}

// OnChange calls f after a replica has become visible to [Set.Get], and after its settings may
// have changed.
func (s *Subscribers) OnChange(f func(*Replica)) { s.changed = append(s.changed, f) }

// OnRemoval passes removed replicas to h. A replica can have only one new owner.
func (s *Subscribers) OnRemoval(h RemovalHandler) { s.removal = h }

func (s *Subscribers) notifyChanged(r *Replica) {
	for _, f := range s.changed {
		f(r)
	}
}
