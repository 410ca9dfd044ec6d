package replicas

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/token"
	"github.com/meshkv/meshkv/node/holdings"
)

// A node that has just started does not know which keyspaces exist. If it created an
// eventual keyspace under the name of an existing strong keyspace, it would acknowledge
// writes that readers never see. Calls on an unknown name therefore wait until the node
// has received both the keyspace registry and the placement entries of the strong
// keyspaces from a peer. A node that reaches no peer stops waiting after a while, and
// works alone.

const (
	// discoveryPollInterval is how often AwaitDiscovery checks KnowsKeyspaces.
	discoveryPollInterval = 20 * time.Millisecond
	// discoveryTimeout bounds AwaitDiscovery.
	discoveryTimeout = 10 * time.Second
	// keyspacePollInterval is how often AwaitKeyspace checks again even if nothing has
	// notified it. A node that was unreachable at the previous check may be reachable
	// now.
	keyspacePollInterval = 500 * time.Millisecond
)

// KnowsKeyspaces reports whether this node knows as much as it can about which keyspaces
// exist. That is the case once the keyspace registry and the gossiped placement entries
// have both synced with a peer, or if the node has no peer to sync with.
func (s *Set) KnowsKeyspaces() bool {
	if s.MemberList() == knowledge.NotSynced && time.Since(s.cfg.Started) <= knowledge.AloneAfter {
		return false
	}
	matched := s.Status(holdings.Strong).Evidence != knowledge.None && s.Status(holdings.Catalog).Evidence != knowledge.None
	return matched || s.cfg.Links.Len() == 0 || s.alone()
}

// MayLackKeyspaces reports whether the cluster may have keyspaces that this node has
// not heard of. Shortly after startup, an empty keyspace registry from a peer is not
// trusted, because that peer may have just started too. MayLackKeyspaces then still
// returns true.
func (s *Set) MayLackKeyspaces() bool {
	return s.MemberList() != knowledge.Synced ||
		!s.cfg.Seeds.None() && time.Since(s.cfg.Started) < knowledge.AloneAfter && !s.cfg.System.Registry.Touched()
}

// Missing reports whether this node is configured to replicate the keyspace, and knows of no
// eventual keyspace of that name. Having no replica is not enough, because the node may be
// about to join an existing keyspace, or may have just left it.
func (s *Set) Missing(name string) bool {
	if !s.Wants(name) {
		return false // first, so that forwarded reads do not take s.mu
	}
	if _, exists := s.Life(name); !exists {
		return s.Get(name) == nil
	}
	s.Exclusive(func() {}) // a replica may be opening; wait for it, so that the caller's next Get finds it
	return false
}

// Discover reports whether an eventual or strong keyspace of that name is known to
// exist. Registry and placement entries are processed asynchronously, so before it
// returns false, Discover checks for entries that have arrived but are not processed yet.
func (s *Set) Discover(name string) bool {
	if s.Get(name) != nil || s.cfg.Placements.Exists(name) {
		return true
	}
	s.cfg.Placements.Refresh(name)
	s.refreshEntry(name)
	_, exists := s.Life(name)
	return exists || s.cfg.Placements.Exists(name)
}

// AwaitDiscovery waits until this node knows whether the named keyspace exists.
func (s *Set) AwaitDiscovery(ctx context.Context, name string) error {
	if s.Discover(name) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	for !s.KnowsKeyspaces() && !s.Discover(name) {
		switch {
		case wait.Closed(s.cfg.Lifecycle.Stopping):
			return client.ErrDraining
		case wait.Sleep(ctx, discoveryPollInterval) != nil:
			return NotSyncedError(name)
		}
	}
	s.Discover(name) // apply the entries that arrived with the sync
	return nil
}

// NotSyncedError returns the error for a call on an unknown keyspace at a node that
// has not learned yet which keyspaces exist.
func NotSyncedError(name string) error {
	return fmt.Errorf("%w: this node has not synced with a peer yet, so it cannot tell whether keyspace %s exists", client.ErrJoining, name)
}

// MissingError returns the error for a call on a keyspace that this node does not know.
// It matches client.ErrNoKeyspace, or client.ErrJoining until the node has learned
// which keyspaces exist.
func (s *Set) MissingError(name string) error {
	if !s.KnowsKeyspaces() {
		return NotSyncedError(name)
	}
	return fmt.Errorf("%w: %s", client.ErrNoKeyspace, name)
}

// Changed returns a channel that is closed the next time a keyspace may have been opened
// or removed, or the state of the member list or of a replica changes.
func (s *Set) Changed() <-chan struct{} { return s.changes.next() }

// AwaitKeyspace waits until found returns true. It serves a client that presents a
// consistency token for a keyspace that this node may not have heard of yet. The token
// proves that the keyspace was created, so waiting makes sense. If the keyspace has
// been removed since the token was issued, AwaitKeyspace returns at once with removed
// set to true.
func (s *Set) AwaitKeyspace(ctx context.Context, name string, after client.Token, found func() bool) (removed bool, err error) {
	t, err := token.Parse(string(after))
	if err != nil {
		return false, fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	}
	for {
		changed := s.Changed()
		if found() {
			return false, nil
		}
		if s.removedSince(ctx, name, t) {
			return true, nil
		}
		select {
		case <-changed:
		case <-time.After(keyspacePollInterval):
		case <-s.cfg.Lifecycle.Stopping:
			return false, client.ErrDraining
		case <-ctx.Done():
			return false, fmt.Errorf("%w: this node has not heard of keyspace %s yet", client.ErrNotCaughtUp, name)
		}
	}
}

// A broadcast wakes any number of waiters. The zero value is ready to use.
type broadcast struct {
	mu sync.Mutex    // protects c
	c  chan struct{} // nil if there are no waiters
}

// next returns a channel that the next call of notify closes.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.c == nil {
		b.c = make(chan struct{})
	}
	return b.c
}

func (b *broadcast) notify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.c != nil {
		close(b.c)
		b.c = nil
	}
}
