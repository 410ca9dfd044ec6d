package consulmove

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/token"
	"github.com/meshkv/meshkv/node/internal/system"
)

// over moves the prefix to the eventual keyspace.
func (m *move) over(ctx context.Context) error {
	if m.fenceMod == 0 {
		if err := m.raiseFence(ctx); err != nil {
			return err
		}
	}
	if m.fence.Phase == consulmount.InStrong {
		if err := m.copyOver(ctx); err != nil {
			return err
		}
	}
	return m.activate(ctx)
}

// raiseFence makes the prefix read-only, if its keys can move.
func (m *move) raiseFence(ctx context.Context) error {
	settings, err := m.Replicas.ChangeSettings(ctx, m.mount.Keyspace, &client.SettingsChange{}) // creates the keyspace
	if err != nil {
		return err
	}
	old, err := m.Replicas.Mount(ctx, m.mount.Keyspace)
	same := old.Strong == m.mount.Strong && old.Prefix == m.mount.Prefix
	switch {
	case err != nil:
		return err
	case old.Routes() && !same:
		return errTaken(old.Keyspace, old.Strong, old.Prefix)
	case settings.Frozen && !(same && old.State == consulmount.Returned):
		return fmt.Errorf("%w: run 'meshkv keyspace thaw %s' first", client.ErrFrozen, m.mount.Keyspace)
	}
	m.fence = consulmount.Fence{Phase: consulmount.InStrong, Replace: settings.Frozen, Thaw: settings.Frozen}
	if _, err := m.planCopy(ctx); err != nil { // a refusal must not disturb the writers
		return err
	}
	return m.commit(ctx, m.fence)
}

// copyOver copies the fenced keys, and enters the phase Both.
func (m *move) copyOver(ctx context.Context) error {
	changes, err := m.planCopy(ctx)
	if errors.Is(err, client.ErrConflict) { // a key has changed since raiseFence
		return errors.Join(err, m.abandon(ctx))
	} else if err != nil {
		return err
	}
	if err := m.Registry.PutLink(ctx, system.LinkOf(m.mount)); err != nil { // an abandoned move publishes no mount
		return err
	}
	written, err := m.replicate(ctx, slices.Insert(changes, 0, consulmount.MarkMove()))
	if err != nil {
		return err
	}
	f := consulmount.Fence{Phase: consulmount.Both, Thaw: m.fence.Thaw}
	if len(written) > 0 {
		// Unlike the token that an Update returns, this one never needs its issuer to be alive.
		text, err := (&token.Token{Parts: []token.Part{{Kind: token.Whole, Dots: written}}}).Text()
		if f.Copied = client.Token(text); err != nil {
			return err
		}
	}
	return m.commit(ctx, f)
}

// planCopy returns the changes that give the eventual keyspace the keys of the prefix. The error
// matches client.ErrConflict if a key cannot move.
func (m *move) planCopy(ctx context.Context) (changes []client.Change, err error) {
	if err := m.checkPermissions(true); err != nil {
		return nil, err
	}
	entries, err := m.scan(ctx, client.TxnGet{Key: m.mount.Prefix, End: client.PrefixEnd(m.mount.Prefix)})
	if err != nil {
		return nil, err
	}
	pairs, special, err := m.readEventual(ctx)
	if err != nil {
		return nil, err
	}
	copies, err := m.mount.ReadCopies(ctx, m.eventual)
	if err != nil {
		return nil, err
	}
	isCopy := func(p consulmount.Pair) bool { return m.fence.Replace || copies.Has(&p) }
	others := make(map[string]consulmount.Pair, len(pairs))
	for _, p := range pairs {
		others[p.Key] = p
	}
	for _, e := range entries {
		p := consulmount.Pair{Key: e.Key, Value: e.Value, Flags: e.Flags}
		old, exists := others[e.Key]
		delete(others, e.Key)
		native := exists && !isCopy(old)
		differs := native && !bytes.Equal(old.Value, p.Value)
		switch err := m.mount.Check(&p); {
		case err != nil:
			return nil, refusal(e.Key, "%v", err)
		case e.Session != 0:
			return nil, refusal(e.Key, "a session holds it, and an eventual keyspace has no locks; keep locks outside the prefix")
		case e.ExpiresMillis != 0:
			return nil, refusal(e.Key, "it has a TTL; delete it, or wait until it has expired")
		case differs || slices.Contains(special, e.Key):
			return nil, refusal(e.Key, "%s/%s exists with another value; delete one of the two", m.mount.Keyspace, m.mount.Stored(e.Key))
		}
		if !native && !m.fence.Replace {
			changes = append(changes, m.mount.MarkCopy(&p))
		}
		changes = append(changes, m.mount.Put(&p)...)
	}
	for _, key := range slices.Sorted(maps.Keys(others)) {
		if isCopy(others[key]) {
			changes = append(changes, m.mount.Delete(key)...)
		}
	}
	return changes, nil
}

// activate routes the prefix to the eventual keyspace, which has all keys, and then deletes them
// from the strong keyspace.
func (m *move) activate(ctx context.Context) error {
	old, err := m.Replicas.Mount(ctx, m.mount.Keyspace)
	if err != nil {
		return err
	}
	switch {
	case m.fence.Phase == consulmount.Both:
		// The keyspace may have lost the copy since an interrupted run, through a removal or a restore.
		_, err = m.Router.Call(ctx, &client.Call{Op: client.OpList, Keyspace: m.mount.Keyspace, List: &client.ListOptions{Limit: 1, Seen: m.fence.Copied}})
		if err == nil {
			err = m.publish(ctx, consulmount.Active, m.fence.Copied)
		}
	case m.fence.Phase == consulmount.Collecting, old.State != consulmount.Active: // a backup has the fence, but not the mount
		err = m.publish(ctx, consulmount.Active, old.Copied)
	}
	if err == nil && m.fence.Thaw {
		err = m.setFrozen(ctx, false)
	}
	if err == nil {
		err = m.keepCopies(ctx)
	}
	if err != nil {
		return err
	}
	return m.commit(ctx, consulmount.Fence{Phase: consulmount.InEventual}, m.deleteStrongKeys())
}

// keepCopies turns the keys that the move has added into ordinary keys of the eventual keyspace.
func (m *move) keepCopies(ctx context.Context) error {
	copies, err := m.mount.ReadCopies(ctx, m.eventual)
	if err != nil || copies.Empty() {
		return err
	}
	_, err = m.replicate(ctx, copies.Forget())
	return err
}
