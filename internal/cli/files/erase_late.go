package files

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// eraseLateWrites erases the chunks and the output that hosts have written again during an erasure.
func (e *erasure) eraseLateWrites(ctx context.Context) error {
	stored := slices.DeleteFunc(slices.Clone(e.Keys), func(key string) bool {
		_, err := e.get(ctx, key)
		return errors.Is(err, client.ErrNotFound)
	})
	for _, key := range append(stored, e.strays...) {
		// No push refers to the key anymore, so it must stay for searchStrays until its past is erased.
		if err := e.put(ctx, key, nil, nil); err != nil {
			return err
		}
		if err := e.erasePast(ctx, key); err != nil {
			return err
		}
		if err := e.delete(ctx, key); err != nil {
			return err
		}
	}
	return e.eraseOutput(ctx)
}

// searchStrays finds what a failed eraseLateWrites has left: the chunks that belong to no push, and
// have been erased before.
func (e *erasure) searchStrays(ctx context.Context, pushes plan.History) error {
	unused, err := e.unusedChunks(ctx, pushes)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, max(e.timeout, e.opts.Wait))
	defer cancel()
	for h := range unused {
		if e.doomed[h] {
			continue
		}
		key := e.addr.chunkKey(h)
		if _, err := e.eraser.Erasure(ctx, e.addr.Keyspace, key); err == nil {
			e.strays = append(e.strays, key)
		} else if !errors.Is(err, client.ErrNotFound) {
			return err
		}
	}
	return nil
}
