package remote

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
)

// sizeTimeout limits FillSizes, so that a listing stays quick while the servers are unreachable.
const sizeTimeout = 2 * time.Second

// FillSizes asks the servers for the sizes that a node's list of keyspaces lacks. The sizes that
// do not arrive in time stay marked as unknown.
func FillSizes(ctx context.Context, c client.Cluster, infos []client.KeyspaceInfo) {
	ctx, cancel := context.WithTimeout(ctx, sizeTimeout)
	defer cancel()
	wg := fanout.New(MaxConcurrentQueries)
	defer wg.Wait()
	for i := range infos {
		info := &infos[i]
		if info.Mode != string(client.ModeStrong) || info.Keys > 0 && !info.SizeUnknown { // older nodes report an unknown size as zero
			continue
		}
		wg.Go(func() {
			var size client.KeyspaceInfo
			ks, err := c.Keyspace(ctx, info.Name)
			if err == nil {
				size, err = ks.Info(ctx)
			}
			info.Keys, info.Cells, info.Bytes, info.SizeUnknown = size.Keys, size.Cells, size.Bytes, size.SizeUnknown || err != nil
		})
	}
}

// ListConflicts yields the keys under a prefix that have concurrent values, with their siblings.
func ListConflicts(ctx context.Context, ks client.Keyspace, prefix string, o client.ListOptions) iter.Seq2[client.Entry, error] {
	return func(yield func(client.Entry, error) bool) {
		o, limit := o, o.Limit
		o.Conflicts, o.KeysOnly, o.Limit = true, true, 0 // an older node lists all keys, so the limit applies here
		for e, err := range ks.List(ctx, prefix, &o) {
			if err == nil {
				e, err = ks.Get(ctx, e.Key, &client.GetOptions{Siblings: true})
				if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrWrongType) || err == nil && len(e.Siblings) == 0 {
					continue
				}
			}
			if limit--; !yield(e, err) || err != nil || limit == 0 {
				return
			}
		}
	}
}
