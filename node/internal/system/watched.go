package system

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/node/holdings"
)

// In version 0.2 and earlier, a watch created its keyspace, and programs rely on being able to
// describe the keyspace afterwards. Creating it would let a mistyped watch block a strong
// keyspace of that name, so the registry only records that the name was watched.

// watchedPrefix starts the key of such a record. Older versions read the key as a setting of
// the registry itself, which they never look up.
const watchedPrefix = holdings.Catalog + "/watched/"

// Watched reports whether MarkWatched has recorded id.
func (r *Registry) Watched(ctx context.Context, id holdings.ID) bool {
	_, err := r.ks.Get(ctx, watchedPrefix+id.String(), nil)
	return err == nil
}

// MarkWatched records that a client has watched a keyspace that does not exist. Beyond
// MaxKeyspaces records, it deletes the oldest.
func (r *Registry) MarkWatched(ctx context.Context, id holdings.ID) error {
	if r.Watched(ctx, id) {
		return nil
	}
	var all []client.Entry
	for e, err := range r.ks.List(ctx, watchedPrefix, nil) {
		if err != nil {
			return err
		}
		all = append(all, e)
	}
	coldsort.SortFunc(all, func(a, b client.Entry) int { return b.Modified.Compare(a.Modified) })
	for _, e := range all[min(len(all), MaxKeyspaces-1):] {
		if _, err := r.ks.Delete(ctx, e.Key, nil); err != nil {
			return err
		}
	}
	_, err := r.ks.Put(ctx, watchedPrefix+id.String(), nil, nil)
	return err
}
