package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Freed counts what a garbage collection has deleted.
type Freed struct {
	Pushes int   `json:"pushes"`
	Bytes  int64 `json:"bytes"`
}

// Prune deletes all pushes but those with the newest keep contents, those that a host runs, and
// staged ones. Only the chunks of no known push get a grace period, because their record may be on its way.
func (s *Store) Prune(ctx context.Context, keep int) (Freed, error) {
	began := time.Now()
	snap, err := s.wholeSnapshot(ctx)
	if err != nil {
		return Freed{}, err
	}
	if len(snap.Pushes) == 0 {
		return Freed{}, s.errNoPush()
	}
	snap.Departed = nil
	uploading, err := s.unusedChunks(ctx, snap.Pushes)
	if errors.Is(err, errMissingChunk) { // the damaged push may be one of those to delete
		uploading, err = s.storedChunks(ctx)
	}
	if err != nil {
		return Freed{}, err
	}
	maps.DeleteFunc(uploading, func(_ plan.Hash, written time.Time) bool { return !plan.DefaultRetention.Protects(written, began) })
	return s.collect(ctx, snap, plan.Retention{Pushes: keep}, uploading)
}

// collect deletes the pushes that r does not retain, and the chunks that no other push needs and that are not spared.
func (s *Store) collect(ctx context.Context, snap Snapshot, r plan.Retention, spared map[plan.Hash]time.Time) (freed Freed, _ error) {
	now := time.Now()
	keep, drop := r.Split(snap.Pushes, snap.reports(), now)
	for _, p := range drop {
		if p.Erased != "" && !plan.Includes(snap.recorded, p.Erasure()) { // the erasure was interrupted
			keep = append(keep, p)
			continue
		}
		if err := s.delete(ctx, s.addr.pushKey(p.ID)); err != nil {
			return freed, err
		}
		freed.Pushes++
	}
	garbage, err := s.unusedChunks(ctx, keep)
	if err != nil {
		return freed, err
	}
	for h, written := range garbage {
		if _, ok := spared[h]; ok || r.Protects(written, now) {
			continue
		}
		// Another pusher may have written the chunk again since it was listed.
		e, err := s.get(ctx, s.addr.chunkKey(h))
		erasing := len(e.Value) == 0 && h != plan.Sum(nil) // see eraseLateWrites
		if err == nil && e.Modified.Equal(written) && !erasing {
			err = s.delete(ctx, s.addr.chunkKey(h))
			freed.Bytes += int64(len(e.Value))
		}
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return freed, err
		}
	}
	return freed, nil
}

// unusedChunks returns the stored chunks that none of the pushes needs, with the times of their writes.
func (s *Store) unusedChunks(ctx context.Context, pushes plan.History) (map[plan.Hash]time.Time, error) {
	unused, err := s.storedChunks(ctx)
	if err != nil {
		return nil, err
	}
	seen := make(map[string]bool)
	for _, p := range pushes {
		if seen[p.Contents()] {
			continue
		}
		seen[p.Contents()] = true
		index, err := s.fetchIndex(ctx, make(plan.Chunks), p)
		if err != nil {
			return nil, fmt.Errorf("read push %s: %w", p.ID, err) // any chunk may belong to it
		}
		for _, h := range append(index.Hashes(), p.Index...) {
			delete(unused, h)
		}
	}
	return unused, nil
}
