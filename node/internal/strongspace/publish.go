package strongspace

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// spreadTimeout is how long Spread waits for acknowledgements. A node that takes longer is
// about to be declared failed.
const spreadTimeout = 5 * time.Second

// Publish gossips the placement entry e to every node. If this node knows a newer entry
// of the same keyspace, it gossips that one instead.
//
// A key can have several concurrent values, of which watches report only one. Publish
// therefore skips the write only if the entry is already that visible value. It does
// not touch a key that holds an entry of another placement table; evictForeign handles
// those.
func (m *Manager) Publish(e host.Entry) {
	if !m.Admit(e) {
		return
	}
	p := m.ReadKey(e.Keyspace.Name)
	if p.Err == nil {
		m.Learn(p.Newest)
	}
	m.Learn(e)
	if e, ok := m.Entry(e.Keyspace.Name); ok && !p.Foreign && e.After(p.Visible) {
		m.overwrite(e)
	}
}

// overwrite replaces all published entries of e's keyspace with e.
func (m *Manager) overwrite(e host.Entry) {
	b, err := host.MarshalEntry(e)
	if err == nil {
		_, err = m.cfg.Published.Put(context.Background(), e.Keyspace.Name, b, nil)
	}
	if err != nil {
		m.cfg.Logger.Debug("failed to publish the placement entry of a strong keyspace", "keyspace", e.Keyspace.Name, "err", err)
	}
}

// Spread waits until all live nodes know of a strong keyspace, or until spreadTimeout. It
// publishes the entry again, as a write that the other nodes must acknowledge.
func (m *Manager) Spread(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	e, err := m.ReadPublished(name)
	var b []byte
	if err == nil {
		b, err = host.MarshalEntry(e)
	}
	if err == nil {
		members, _ := m.cfg.Directory.Registered(holdings.Strong)
		_, err = m.cfg.Published.Put(ctx, name, b, &client.PutOptions{Acks: client.AckPolicy(min(m.cfg.Directory.View().LiveCount(), len(members)))})
	}
	if err != nil {
		m.cfg.Logger.Warn("not every node has acknowledged a new strong keyspace; those nodes will learn of it later by gossip", "keyspace", name, "err", err)
	}
}

// AwaitCreated waits until this node has learned of a strong keyspace that was just created.
func (m *Manager) AwaitCreated(ctx context.Context, name string) error {
	if m.Exists(name) {
		return nil
	}
	w, err := m.cfg.Published.Watch(ctx, name, nil)
	if err != nil {
		return err
	}
	defer w.Close()
	for {
		m.Refresh(name)
		if m.Exists(name) {
			return nil
		}
		if _, err := w.Next(ctx); err != nil {
			return fmt.Errorf("%w: keyspace %s was created; this node does not know of it yet, but will learn of it by gossip: %w", client.ErrTimeout, name, err)
		}
	}
}

// watchPublished caches placement entries as they arrive, until ctx is done.
func (m *Manager) watchPublished(ctx context.Context) {
	system.Watch(ctx, m.cfg.Published, func(ev client.Event) {
		if ev.Type != client.EventPut || system.IsMirror(ev.Entry.Key) {
			return
		}
		e, err := m.ReadPublished(ev.Entry.Key)
		if err != nil {
			return
		}
		if m.IsServer() && m.IsExceeded(e) {
			wait.Notify(m.choice.changed)
		}
		if m.Learn(e) {
			m.cfg.Logger.Debug("discovered a strong keyspace", "keyspace", e.Keyspace.Name, "revision", e.Revision)
		}
		if m.IsServer() {
			// Publish again, because another node may have overwritten the newest entry
			// with an older one when it called Spread.
			m.Publish(e)
		}
	})
}
