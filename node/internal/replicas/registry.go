package replicas

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// entryGrace is how long a node waits for the registry entry of a keyspace that a peer has announced,
// before it writes the entry itself. Announcements overtake entries, most of all at a new node.
const entryGrace = 10 * time.Second

// WatchRegistry opens, drops and configures replicas as the keyspace registry changes,
// until ctx is done.
func (s *Set) WatchRegistry(ctx context.Context) {
	system.Watch(ctx, s.cfg.System.Registry, func(ev client.Event) {
		if ev.Type == client.EventSynced { // the watch has (re)started and may have missed deleted settings
			s.refreshAllSettings()
		} else if system.IsClaimKey(ev.Entry.Key) {
			s.cfg.Env.Doze.Notify(nil) // the next tick settles a whole batch of claims
		} else if id, ok := system.ParseSettingKey(ev.Entry.Key); ok {
			s.refreshSettings(id)
		} else if ev.Type == client.EventPut {
			s.applyEntry(ctx, ev.Entry.Key)
		}
	})
}

// applyEntry reads the registry entry of a keyspace and opens or drops the replica to
// match.
func (s *Set) applyEntry(ctx context.Context, name string) {
	if !system.IsListed(name) {
		s.cfg.Drops.Add("catalog_malformed")
		return
	}
	l, visible, err := s.cfg.Registry.Read(ctx, name)
	if err != nil {
		s.cfg.Drops.Add("catalog_malformed")
		return
	}
	if !s.moveClaimed(ctx, name, l) {
		return
	}
	if l.Generation > 0 {
		s.deleteOrphanedMount(ctx, holdings.ID{Name: name, Gen: l.Generation - 1})
	}
	s.mu.Lock()
	s.apply(s.cfg.Now(), holdings.Entry{Name: name, Life: l}, nil)
	s.mu.Unlock()
	s.changes.notify() // callers may be waiting for a keyspace that turns out to be removed
	if known, _ := s.Life(name); visible.Before(known) {
		// The entry that readers see is older than one that this node knows. A node
		// with stale information has overwritten the newer entry, or has written a
		// concurrent entry with a later timestamp. Write the newer entry again.
		if err := s.publishEntry(name); err != nil {
			s.log.Warn("failed to replace an outdated entry in the cluster's list of keyspaces", "keyspace", name, "err", err)
		}
	}
}

// refreshEntry applies the registry entry of a keyspace, in case WatchRegistry has not
// processed the entry yet. Otherwise, a keyspace that the node has just learned of
// would be treated as new.
func (s *Set) refreshEntry(name string) {
	if !system.IsListed(name) {
		return
	}
	entry, _, err := s.cfg.Registry.Read(context.Background(), name)
	if err != nil {
		return // there is no entry, or WatchRegistry will count it as malformed
	}
	if known, exists := s.Life(name); known.Before(entry) || !exists && !known.Removed {
		s.applyEntry(context.Background(), name)
	}
}

// applyRegistry applies everything in the keyspace registry that WatchRegistry has not
// processed yet.
func (s *Set) applyRegistry() {
	s.cfg.Registry.Each(func(name string, l holdings.Life) {
		if !l.Removed && s.Get(name) == nil && s.Wants(name) {
			s.applyEntry(context.Background(), name)
		} else {
			s.refreshEntry(name)
		}
	})
	s.refreshAllSettings()
}

// publishEntry writes the newest entry that this node knows for a keyspace to the
// keyspace registry. The caller must not hold s.mu.
func (s *Set) publishEntry(name string) error {
	l, _ := s.Life(name)
	return s.cfg.Registry.Write(name, l)
}

// RepairRegistry reconciles the local replicas with the keyspace registry. It adds an
// entry for each local keyspace that lacks one. That happens if an older version
// created the keyspace, or if writing the entry failed. It also applies entries that
// WatchRegistry has missed or postponed.
func (s *Set) RepairRegistry(ctx context.Context) {
	s.settleClaims(ctx, s.cfg.Directory.View())
	for _, r := range s.All() {
		s.claimOwnWrites(ctx, r)
		name := r.ID.Name
		if system.IsInternal(name) {
			continue
		}
		l, _, err := s.cfg.Registry.Read(ctx, name)
		if err == nil && l.Generation > r.ID.Gen && !s.IsProvisional(name) {
			s.applyEntry(ctx, name) // WatchRegistry gets no event for an entry that is hidden by a concurrent value
			continue
		}
		if err == nil && (l.Generation > r.ID.Gen || l.Generation == r.ID.Gen && !l.Removed) {
			continue
		}
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return
		}
		if time.Now().Before(r.entryDue) {
			continue
		}
		if err := s.publishEntry(name); err != nil {
			s.log.Debug("failed to add a local keyspace to the cluster's list of keyspaces", "keyspace", name, "err", err)
			return
		}
	}
}

// Remove removes an eventual keyspace from the whole cluster.
func (s *Set) Remove(name string) error {
	if s.cfg.Lifecycle.Draining() {
		return client.ErrDraining
	}
	if m, err := s.Mount(context.Background(), name); err == nil && m.Routes() { // a malformed mount serves nothing
		return fmt.Errorf("%w: keyspace %s has the Consul keys under %q; first move them back with '%s'",
			client.ErrConflict, name, m.Prefix, consulmount.MoveCommand(name, m.Strong, "none"))
	}
	if _, exists := s.Life(name); !exists {
		return s.MissingError(name)
	}
	if seeds := s.pendingSeeds(); len(seeds) > 0 {
		s.log.Warn("removing a keyspace before this node has reached its cluster; the removal also applies to data that this node has never seen", "keyspace", name, "pending_seeds", health.List(seeds))
	}
	if err := s.cfg.Registry.DeleteClaims(context.Background(), name); err != nil {
		return err
	}
	s.mu.Lock()
	l, exists := s.Life(name)
	if exists {
		s.apply(s.cfg.Now(), holdings.Remove{Name: name}, nil)
	}
	s.mu.Unlock()
	if !exists {
		return s.MissingError(name)
	}
	s.changes.notify() // callers that wait for the keyspace can give up
	s.log.Info("keyspace removed", "keyspace", name, "generation", l.Generation)
	if err := s.publishEntry(name); err != nil {
		return err
	}
	return s.cfg.Registry.ReleaseSettings(holdings.ID{Name: name, Gen: l.Generation})
}

// NoteWatched records that a client with write permission has watched the keyspace, unless the
// keyspace exists. A failure is only logged, because the watch works without the record.
func (s *Set) NoteWatched(ctx context.Context, name string) {
	if s.Discover(name) || system.IsReadOnly(name) {
		return
	}
	id, _ := s.currentID(name)
	if err := s.cfg.Registry.MarkWatched(ctx, id); err != nil {
		s.log.Warn("failed to record the watch of a keyspace that does not exist yet", "keyspace", name, "err", err)
	}
}

// Watched reports whether NoteWatched was called for the keyspace at any node, since the
// keyspace was last removed.
func (s *Set) Watched(ctx context.Context, name string) bool {
	id, _ := s.currentID(name)
	return s.cfg.Registry.Watched(ctx, id)
}
