package replicas

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A replicaWatch is a watch on a local replica. If the replica is dropped or shadowed, the watch's
// error says so.
type replicaWatch struct {
	client.Watch
	replica  *Replica
	set      *Set
	shadowed atomic.Bool // the watch was closed because its name now addresses a strong keyspace
}

// setShadowed records whether a strong keyspace has the replica's name. If so, it ends the watches that did not ask
// for NAME~eventual. They would never see the keys that a Get returns.
func (r *Replica) setShadowed(shadowed bool) {
	r.shadowed.Store(shadowed)
	r.endShadowedWatches()
}

func (r *Replica) endShadowedWatches() {
	if !r.Shadowed() {
		return
	}
	for w := range r.plainWatches.takeAll() {
		w.shadowed.Store(true)
		w.Close()
	}
}

// Close implements client.Watch.
func (w *replicaWatch) Close() error {
	w.replica.plainWatches.remove(w)
	return w.Watch.Close()
}

// Next implements client.Watch.
func (w *replicaWatch) Next(ctx context.Context) (client.Event, error) {
	ev, err := w.Watch.Next(ctx)
	switch {
	case err == nil:
	case w.shadowed.Load():
		err = fmt.Errorf("%w: keyspace %s has turned out to be strong; open the watch again", client.ErrUnavailable, w.replica.ID.Name)
	default:
		err = w.replica.explain(err)
	}
	return ev, err
}

// StaleSince returns the time since which the watch may be missing changes.
// client.WatchStaleSince calls it.
func (w *replicaWatch) StaleSince() time.Time {
	node := w.set.Participant.Step()
	// A node that is still joining may have synced this replica already. It also needs the member list, which decides
	// whose ephemeral keys are visible.
	affected := node.Members != knowledge.Synced || w.replica.State() != knowledge.Synced
	if affected && !node.StaleSince.IsZero() {
		return node.StaleSince
	}
	return client.WatchStaleSince(w.Watch)
}

// explain replaces the generic error of a closed keyspace with the reason why the replica
// is gone. It returns other errors unchanged.
func (r *Replica) explain(err error) error {
	switch {
	case !errors.Is(err, client.ErrDraining) || !r.gone.Load():
		return err
	case r.removed.Load():
		return system.ErrRemoved(r.ID.Name)
	}
	return fmt.Errorf("%w: this node no longer has a replica of keyspace %s", client.ErrUnavailable, r.ID.Name)
}

// A watchSet is safe for concurrent use. The zero value is empty.
type watchSet struct {
	mu      sync.Mutex
	watches map[*replicaWatch]bool
}

func (s *watchSet) add(w *replicaWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches == nil {
		s.watches = make(map[*replicaWatch]bool)
	}
	s.watches[w] = true
}

func (s *watchSet) remove(w *replicaWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watches, w)
}

// takeAll empties the set, and returns what it had.
func (s *watchSet) takeAll() map[*replicaWatch]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.watches
	s.watches = nil
	return all
}
