package replicas

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Settings returns the settings of an eventual keyspace. They are in effect at this node
// when it returns.
func (s *Set) Settings(ctx context.Context, name string) (client.KeyspaceSettings, error) {
	id, exists := s.currentID(name)
	if !exists {
		return client.KeyspaceSettings{}, errNotFound(name)
	}
	settings, err := s.cfg.Registry.Settings(ctx, id)
	s.refreshSettings(id)
	return settings, err
}

// ChangeSettings applies a validated change to an eventual keyspace, and returns the new
// settings. It creates a missing keyspace if this node is configured to replicate it.
func (s *Set) ChangeSettings(ctx context.Context, name string, change *client.SettingsChange) (client.KeyspaceSettings, error) {
	id, exists := s.currentID(name)
	if !exists {
		if !s.Wants(name) {
			return client.KeyspaceSettings{}, errNotFound(name)
		}
		r, err := s.Open(name)
		if err != nil {
			return client.KeyspaceSettings{}, err
		}
		id = r.ID
	}
	if s.cfg.Lifecycle.Draining() {
		return client.KeyspaceSettings{}, client.ErrDraining
	}
	if err := s.cfg.Registry.ChangeSettings(ctx, id, change); err != nil {
		return client.KeyspaceSettings{}, err
	}
	s.refreshSettings(id)
	return s.cfg.Registry.Settings(ctx, id)
}

// Mount returns the Consul prefix that an eventual keyspace serves or has served. It returns the
// zero value if there is none, or if the keyspace does not exist.
func (s *Set) Mount(ctx context.Context, name string) (consulmount.Mount, error) {
	id, _ := s.currentID(name)
	return s.cfg.Registry.Mount(ctx, id)
}

// ConsulPrefix returns the prefix of Consul's keys that a keyspace serves, or "".
func (s *Set) ConsulPrefix(name string) string {
	if m, err := s.Mount(context.Background(), name); err == nil && m.Routes() { // a malformed mount serves nothing
		return m.Prefix
	}
	return ""
}

// SetMount replaces the mount of the existing keyspace m.Keyspace.
func (s *Set) SetMount(ctx context.Context, m consulmount.Mount, o *client.PutOptions) error {
	id, exists := s.currentID(m.Keyspace)
	if !exists {
		return errNotFound(m.Keyspace)
	}
	return s.cfg.Registry.SetMount(ctx, id, m, o)
}

// IsCausal reports whether a keyspace is configured for causal order. The node need not
// have a replica of it.
func (s *Set) IsCausal(name string) bool {
	id, exists := s.currentID(name)
	return exists && s.cfg.Registry.IsCausal(id)
}

// currentID returns the newest known ID of the named keyspace. The ID changes each time
// the keyspace is removed.
func (s *Set) currentID(name string) (id holdings.ID, exists bool) {
	l, exists := s.Life(name)
	return holdings.ID{Name: name, Gen: l.Generation}, exists
}

func errNotFound(name string) error { return fmt.Errorf("keyspace %s: %w", name, client.ErrNotFound) }

// refreshSettings applies the settings in the keyspace registry to the replica with the
// given ID, if the node has it.
func (s *Set) refreshSettings(id holdings.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.Get(id.Name); r != nil && r.ID == id {
		s.applySettings(s.cfg.Now(), r)
		s.Subscribers.notifyChanged(r)
	}
}

// refreshAllSettings applies the settings in the keyspace registry to every replica.
func (s *Set) refreshAllSettings() {
	now := s.cfg.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.All() {
		s.applySettings(now, r)
	}
}

// applySettings reads the settings of r from the keyspace registry and applies them.
// The caller holds s.mu, so that an older read cannot be applied after a newer one.
func (s *Set) applySettings(now time.Time, r *Replica) {
	if system.IsInternal(r.ID.Name) {
		return
	}
	settings, err := s.cfg.Registry.Settings(context.Background(), r.ID) // fails only if the context is done
	old := r.Keyspace.Settings()
	if err != nil || settings == old {
		return
	}
	if err := r.Keyspace.SetSettings(now, settings); err != nil {
		s.log.Warn("cannot parse the keyspace's schema, so this node does not validate the values written to the keyspace", "keyspace", r.ID.Name, "err", err)
	}
	if settings.Frozen != old.Frozen {
		s.log.Info("keyspace frozen or thawed: its 'frozen' setting, which blocks writes, has changed", "keyspace", r.ID.Name, "frozen", settings.Frozen)
	}
}
