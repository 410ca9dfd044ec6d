package strongspace

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// spreadTimeout is how long Spread waits for acknowledgements. A node that takes longer is
// about to be declared failed.
const spreadTimeout = 5 * time.Second

var (
	errMisplacedEntry = errors.New("a gossiped description of a strong keyspace is stored under the name of a different keyspace")
	errForeignEntry   = errors.New("a gossiped description of a strong keyspace comes from servers that this cluster does not use (another placement table)")
)

// Publish gossips the placement entry e to every node. If this node knows a newer entry
// of the same keyspace, it gossips that one instead.
//
// A key can have several concurrent values, of which watches report only one. Publish
// therefore skips the write only if the entry is already that visible value. It does
// not touch a key that holds an entry of another placement table; evictForeign handles
// those.
func (m *Manager) Publish(e host.Entry) {
	if !m.choice.admit(e) {
		return
	}
	p := m.readKey(e.Keyspace.Name)
	if p.err == nil {
		m.Learn(p.newest)
	}
	m.Learn(e)
	if e, ok := m.entries.Load(e.Keyspace.Name); ok && !p.foreign && e.After(p.visible) {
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

// ReadPublished returns the newest gossiped placement entry of a keyspace, bypassing
// the cache. It ignores entries of placement tables that this node does not use.
func (m *Manager) ReadPublished(name string) (host.Entry, error) {
	p := m.readKey(name)
	return p.newest, p.err
}

// Refresh caches the published entry of a keyspace, if there is one. An entry may have
// arrived by gossip without Run having cached it yet, so call Refresh when the cache
// must be up to date.
func (m *Manager) Refresh(name string) {
	if e, err := m.ReadPublished(name); err == nil {
		m.Learn(e)
	}
}

// Recall loads all gossiped placement entries into the cache. After a restart, it must
// run before the node serves calls. Otherwise a put to a strong keyspace would find the
// name unknown, and would create an eventual keyspace.
func (m *Manager) Recall() {
	for _, name := range m.publishedNames() {
		m.Refresh(name)
	}
}

// publishedKey summarizes the concurrent values of one key in Config.Published. Each
// value is a placement entry of the same keyspace.
type publishedKey struct {
	newest  host.Entry // the newest value from the placement table that this node uses
	visible host.Entry // the value that Get returns, if it is from the placement table that this node uses
	foreign bool       // at least one value is from another placement table
	err     error      // why the field newest is not set
}

func (m *Manager) readKey(name string) (p publishedKey) {
	values, err := Siblings(m.cfg.Published, name)
	for i, v := range values {
		entry, parseErr := host.ParseEntry(v)
		if parseErr == nil && entry.Keyspace.Name != name {
			parseErr = errMisplacedEntry
		}
		if parseErr != nil {
			m.cfg.Drops.Add("strong_malformed")
			err = errors.Join(err, parseErr)
			continue
		}
		if !m.choice.admit(entry) {
			p.foreign, err = true, errors.Join(err, errForeignEntry)
			continue
		}
		if i == 0 {
			p.visible = entry
		}
		if entry.After(p.newest) {
			p.newest = entry
		}
	}
	if p.newest.Revision == 0 {
		p.err = err
	}
	return p
}

// Siblings returns all concurrent values of a key, the visible one first.
func Siblings(ks *keyspace.Keyspace, key string) ([][]byte, error) {
	e, err := ks.Get(context.Background(), key, &client.GetOptions{Siblings: true})
	if err != nil {
		return nil, err
	}
	values := [][]byte{e.Value}
	for _, s := range e.Siblings {
		values = append(values, s.Value)
	}
	return values, nil
}

// publishedNames returns the names of the keyspaces that have a published entry.
func (m *Manager) publishedNames() (names []string) {
	for e, err := range m.cfg.Published.List(context.Background(), "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			break // unreachable: List fails only if its context is done
		}
		if !system.IsMirror(e.Key) { // mirrors keep their own keys in the same keyspace
			names = append(names, e.Key)
		}
	}
	return names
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
		if m.IsServer() && m.isExceeded(e) {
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
