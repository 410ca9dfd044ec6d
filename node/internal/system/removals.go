package system

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
)

// removalsPrefix starts the key of a removal. Older versions read the key as a setting of the
// registry itself, which they never look up.
const removalsPrefix = holdings.Catalog + "/removals/"

// A Generation identifies one of the eventual or strong keyspaces that have had a name.
type Generation struct {
	Name   string      `json:"name"`
	Mode   client.Mode `json:"mode"`
	Number uint64      `json:"generation"`
}

// GenerationOf returns the generation that r has removed.
func GenerationOf(r *client.RemovedKeyspace) Generation {
	return Generation{r.Name, r.Mode, r.Generation}
}

// PutRemoval records that a keyspace is about to be removed, and may be restored until
// rm.Until. The record expires then.
func (r *Registry) PutRemoval(ctx context.Context, rm *client.RemovedKeyspace, durable bool) error {
	return r.putRecord(ctx, GenerationOf(rm).key(removalsPrefix), rm, &client.PutOptions{TTL: rm.Until.Sub(rm.At), Durable: durable})
}

// maxDiskWait is how long putRecord waits for the disk.
const maxDiskWait = 2 * time.Second

// putRecord is like PutJSON, but succeeds if a durable write is only in memory and at the peers so far,
// because removing and erasing must also work while the disk is full or hangs.
func (r *Registry) putRecord(ctx context.Context, key string, v any, o *client.PutOptions) error {
	ctx, cancel := context.WithTimeout(ctx, maxDiskWait)
	defer cancel()
	if err := PutJSON(ctx, r.ks, key, v, o); !errors.Is(err, client.ErrUnknownOutcome) {
		return err
	}
	return nil
}

// DeleteRemoval makes a removed keyspace unrestorable.
func (r *Registry) DeleteRemoval(ctx context.Context, g Generation) error {
	_, err := r.ks.Delete(ctx, g.key(removalsPrefix), nil)
	return err
}

// Removal returns the record of g's removal, or nil.
func (r *Registry) Removal(g Generation) *client.RemovedKeyspace {
	var rm client.RemovedKeyspace
	e, err := r.ks.Get(context.Background(), g.key(removalsPrefix), nil)
	if err != nil || json.Unmarshal(e.Value, &rm) != nil {
		return nil
	}
	return &rm
}

// Removals returns the recorded removals of the named keyspace, or of all if name is empty, newest
// first. It skips malformed records.
func (r *Registry) Removals(name string) (all []client.RemovedKeyspace) {
	prefix := removalsPrefix
	if name != "" {
		prefix += name + "/"
	}
	for e, err := range r.ks.List(context.Background(), prefix, nil) {
		var rm client.RemovedKeyspace
		if err == nil && json.Unmarshal(e.Value, &rm) == nil {
			all = append(all, rm)
		}
	}
	sortNewestFirst(all)
	return all
}

// sortNewestFirst orders removals by time, except that a generation is always newer than its
// predecessors, which a fast clock may have dated later.
func sortNewestFirst(all []client.RemovedKeyspace) {
	slices.SortStableFunc(all, func(a, b client.RemovedKeyspace) int { return cmp.Compare(a.Generation, b.Generation) })
	latest := make(map[Generation]time.Time) // by name and mode
	at := make(map[Generation]time.Time)
	for _, rm := range all {
		keyspace := Generation{Name: rm.Name, Mode: rm.Mode}
		if rm.At.After(latest[keyspace]) {
			latest[keyspace] = rm.At
		}
		at[GenerationOf(&rm)] = latest[keyspace]
	}
	slices.SortStableFunc(all, func(a, b client.RemovedKeyspace) int {
		return cmp.Or(at[GenerationOf(&b)].Compare(at[GenerationOf(&a)]), cmp.Compare(b.Generation, a.Generation))
	})
}
