package meshkv

import (
	"context"

	"github.com/kvtools/valkeyrie/store"

	"github.com/meshkv/meshkv/client"
)

// Watch implements store.Store. It sends the key's current value, if any, and then each
// change; a pair without a value is a deletion. A slow reader may miss intermediate
// changes, but always gets the last one. The channel is closed when ctx is done, the
// store is closed, or the watch fails permanently.
func (s *Store) Watch(ctx context.Context, key string, _ *store.ReadOptions) (<-chan *store.KVPair, error) {
	w, err := client.WatchKey(ctx, s.ks, key, nil)
	if err != nil {
		return nil, storeError(err)
	}
	out := make(chan *store.KVPair)
	s.wg.Go(func() {
		defer close(out)
		defer w.Close()
		for {
			ev, err := w.Next(ctx)
			if err != nil {
				return
			}
			if ev.Type != client.EventPut && ev.Type != client.EventDelete {
				continue
			}
			select {
			case out <- pairOf(&ev.Entry):
			case <-ctx.Done():
				return
			case <-s.lifetime.Done():
				return
			}
		}
	})
	return out, nil
}

// WatchTree implements store.Store. It sends the directory's contents, and sends them
// again after changes. The channel is closed as in Watch.
func (s *Store) WatchTree(ctx context.Context, directory string, _ *store.ReadOptions) (<-chan []*store.KVPair, error) {
	changed := make(chan struct{}, 1)
	m := client.NewMap(s.ks, prefixOf(directory), &client.MapOptions{OnChange: func(client.MapChange) {
		select {
		case changed <- struct{}{}:
		default: // a notification is already pending
		}
	}})
	select {
	case <-m.Synced():
	case <-m.Done():
		return nil, storeError(m.Err())
	case <-ctx.Done():
		m.Close()
		return nil, ctx.Err()
	}
	select {
	case <-changed: // discard the notification from the initial snapshot
	default:
	}
	out := make(chan []*store.KVPair)
	s.wg.Go(func() {
		defer close(out)
		defer m.Close()
		for {
			pairs := []*store.KVPair{}
			for e := range m.Range("") {
				pairs = append(pairs, pairOf(&e))
			}
			select {
			case out <- pairs:
			case <-ctx.Done():
				return
			case <-s.lifetime.Done():
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-m.Done():
				return
			}
		}
	})
	return out, nil
}
