package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Erase removes the values that the erasures of single keys cover from this node's logs, and keeps them
// out of later records. It searches a log again only if the tags of its erasures have changed. An erasure of
// all keys needs nothing here, because it comes with the deletion of the log; see [Keeper.Purge].
func (k *Keeper) Erase(ctx context.Context, all []*system.Erasure, tag func(*system.Erasure) string) (err error) {
	if k.store == nil {
		return nil
	}
	byName := make(map[string][]*system.Erasure)
	for _, e := range all {
		if len(e.Key) > 0 {
			byName[e.Name] = append(byName[e.Name], e)
		}
	}
	for _, l := range k.store.Logs() {
		if erasures := byName[idOf(l).Name]; erasures != nil {
			err = errors.Join(err, k.eraseFrom(ctx, l, erasures, tag))
		}
	}
	return err
}

func (k *Keeper) eraseFrom(ctx context.Context, l *undolog.Log, erasures []*system.Erasure, tag func(*system.Erasure) string) error {
	id := idOf(l)
	g := k.generationOf(id)
	byKey := make(map[string][]*system.Erasure)
	var set uint64 // identifies the erasures
	for _, e := range erasures {
		if e.Reaches(g) {
			byKey[string(e.Key)] = append(byKey[string(e.Key)], e)
			set += xxhash.Sum64String(tag(e))
		}
	}
	if len(byKey) == 0 {
		return nil
	}
	err := l.EraseCells(ctx, strconv.FormatUint(set, 16), func(c *crdt.Cell) bool {
		return slices.ContainsFunc(byKey[c.Key], func(e *system.Erasure) bool {
			removedBefore := e.Removed || e.Generation != g // then even the last value is a past one
			return removedBefore || e.Covers(c)
		})
	})
	if err != nil {
		return fmt.Errorf("rewrite the history of keyspace %s: %w", id.Name, err)
	}
	return nil
}
