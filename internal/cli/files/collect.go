package files

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// collect deletes the pushes that r does not retain, and the chunks that no other push needs.
func (s *Store) collect(ctx context.Context, snap Snapshot, r plan.Retention) error {
	now := time.Now()
	keep, drop := r.Split(snap.Pushes, snap.Hosts, now)
	for _, p := range drop {
		if err := s.delete(ctx, s.addr.pushKey(p.ID)); err != nil {
			return err
		}
	}
	garbage, err := s.storedChunks(ctx)
	if err != nil {
		return err
	}
	for _, p := range keep {
		index, err := s.fetchIndex(ctx, make(plan.Chunks), p)
		if err != nil {
			return fmt.Errorf("read push %s: %w", p.ID, err) // any chunk may belong to it
		}
		for _, h := range append(index.Hashes(), p.Index...) {
			delete(garbage, h)
		}
	}
	for h, written := range garbage {
		if r.Protects(written, now) {
			continue
		}
		// Another pusher may have written the chunk again since it was listed.
		e, err := s.get(ctx, s.addr.chunkKey(h))
		if err == nil && !r.Protects(e.Modified, now) {
			err = s.delete(ctx, s.addr.chunkKey(h))
		}
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
	}
	return nil
}
